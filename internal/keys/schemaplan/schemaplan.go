// Package schemaplan validates bulk changes, such as an undo or an import, against schemas.
//
// Members check each write on its own, which can be too strict. For example, deleting the required
// key "db/host" is invalid alone, but fine if the whole optional subtree "db/" is deleted. This
// package lets such deletions bypass the check.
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

// State describes which keys exist after the planned writes. The function reports whether any key
// exists in the range [key, end).
type State func(key, end []byte) (bool, error)

// Check returns the schema violations that the writes would cause. The writes are one batch of a
// bulk change, and "planned" describes the keys after all batches.
//
// If a deletion is valid once all batches are done, Check adds its key to e instead of reporting
// it; see [Exempt.Apply].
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
				// If the key is not in an optional subtree, treat the schema's whole prefix as
				// optional: deleting all keys under it is allowed.
				optional = cmp.Or(optional, all[i].Prefix)
			}
			// Exempt the deletion of v.Key from schema checks if the planned final state is valid
			// without this key.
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

// doesWithout reports whether the state s is valid without a key that the schema requires. The
// argument "optional" is the prefix of a subtree, such as "db/", that may be missing as a whole.
func (s State) doesWithout(required, optional string) (ok bool, failure error) {
	has := func(key string, end []byte) bool {
		found, err := s([]byte(key), end)
		failure = cmp.Or(failure, err)
		return found
	}
	hasPrefix := func(prefix string) bool { return has(prefix, kv.Prefix([]byte(prefix))) }
	// A required key, such as "db/port", may be missing if keys under "db/port/" replace it.
	ok = hasPrefix(required + "/")
	for name := required; !ok && failure == nil && strings.LastIndexByte(name, '/') > 0; {
		name = name[:strings.LastIndexByte(name, '/')]
		if hasPrefix(name + "/") {
			break
		}
		// No keys remain under name+"/". This is valid if that subtree is optional, or if it is
		// replaced by a single key, as "db/" by "db".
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
			// Turn op into a range deletion that covers only op.Key, because members do not check
			// range deletions against schemas.
			op.End = append(bytes.Clone(op.Key), 0)
		}
	}
}

// schemasOf returns the API for managing the schemas of the store s, or nil if s does not support
// schemas.
func schemasOf(s kv.Store) kv.SchemaAdmin {
	if schemas, ok := s.(kv.SchemaAdmin); ok {
		return schemas
	}
	if member, ok := s.(kv.Cluster); ok {
		return wiring.Find(s, member).Schemas
	}
	return nil
}
