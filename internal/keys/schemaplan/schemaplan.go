// Package schemaplan validates bulk changes, such as an undo or an import, against schemas.
//
// Members check each write on its own, which can be too strict. For example, deleting the required key "db/host" is invalid alone, but
// fine if the whole optional subtree "db/" is deleted. This package lets such deletions bypass the check.
package schemaplan

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// Exempt is a set of keys that may be deleted even though their schema marks them as required.
type Exempt map[string]bool

// State reports whether any key k with key <= k < end exists after the planned writes.
type State func(key, end []byte) (bool, error)

// Check returns the schema violations that one batch of a bulk change would cause. The last argument is the state after all batches.
//
// It adds to e the keys whose deletion may bypass the schema; see [Exempt.Apply].
func (e Exempt) Check(ctx context.Context, s kv.Store, writes []kv.Op, planned State) ([]kv.Violation, error) {
	schemas := schemasOf(s)
	if schemas == nil {
		return nil, nil
	}
	found, err := schemas.CheckWrites(ctx, writes)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	all, err := schemas.Schemas(ctx)
	if err != nil {
		return nil, err
	}
	deleted := map[string]bool{}
	for i := range writes {
		deleted[string(writes[i].Key)] = writes[i].Kind == kv.OpDelete
	}
	var remaining []kv.Violation
	for _, v := range found {
		if deleted[v.Key] {
			optional := v.OptionalMap
			if i := slices.IndexFunc(all, func(s kv.Schema) bool { return strings.HasPrefix(v.Key, s.Prefix) }); i >= 0 {
				// If the key has no optional parent, it may still be deleted together with all keys under the schema's prefix.
				optional = cmp.Or(optional, all[i].Prefix)
			}
			// If the final state is valid without the deleted key, exempt the deletion instead of reporting it.
			if e[v.Key], err = planned.doesWithout(v.Key, optional); err != nil {
				return nil, err
			}
		}
		if !e[v.Key] {
			remaining = append(remaining, v)
		}
	}
	return remaining, nil
}

// doesWithout reports whether a key that the schema normally requires may be missing from this state. The last argument is the prefix
// of an optional subtree, which may be missing as a whole.
func (s State) doesWithout(required, optional string) (ok bool, failure error) {
	has := func(key string, end []byte) bool {
		found, err := s([]byte(key), end)
		failure = cmp.Or(failure, err)
		return found
	}
	hasPrefix := func(prefix string) bool { return has(prefix, kv.Prefix([]byte(prefix))) }
	// The key "db/port" is not needed if keys under "db/port/" take its place.
	ok = hasPrefix(required + "/")
	for name := required; !ok && failure == nil && strings.LastIndexByte(name, '/') > 0; {
		name = name[:strings.LastIndexByte(name, '/')]
		if hasPrefix(name + "/") {
			break
		}
		// A whole subtree, say "db/", is gone. That is valid if the subtree is optional, or if a single key "db" takes its place.
		ok = name+"/" == optional || has(name, []byte(name+"\x00"))
	}
	if failure != nil && kv.CodeOf(failure) == kv.PermissionDenied {
		return false, nil
	}
	return ok && failure == nil, failure
}

// Apply rewrites the deletions of the exempt keys, so that they bypass schema checks.
func (e Exempt) Apply(writes []kv.Op) {
	for i := range writes {
		if op := &writes[i]; e[string(op.Key)] {
			// Members do not check range deletions against schemas. So delete a range that contains only this key.
			op.End = append(bytes.Clone(op.Key), 0)
		}
	}
}

// schemasOf returns the API for managing the schemas of the store s, or nil if s does not support schemas.
func schemasOf(s kv.Store) kv.SchemaAdmin {
	if schemas, ok := s.(kv.SchemaAdmin); ok {
		return schemas
	}
	if member, ok := s.(kv.Cluster); ok {
		return wiring.Find(s, member).Schemas
	}
	return nil
}
