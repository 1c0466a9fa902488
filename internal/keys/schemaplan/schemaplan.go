// Package schemaplan checks schemas for commands that write a complete state of many keys, such as undo and import. A member checks each
// write separately. It therefore rejects the deletion of a key that the schema requires, even if the final state is valid without this key.
// This package finds such deletions and exempts them from the check.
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

// Exempt is a set of keys that a schema requires, but that the writer may delete nevertheless.
type Exempt map[string]bool

// State reports whether any key k with key <= k < end exists after the planned writes.
type State func(key, end []byte) (bool, error)

// Check returns the schema violations of writes. If the planned state does not need a required key, its deletion is not returned as a
// violation; Check adds the key to e instead.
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
				// If no optional map contains the required key, treat the whole prefix of the schema as optional: the key may then be
				// deleted together with all other keys of this prefix.
				optional = cmp.Or(optional, all[i].Prefix)
			}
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

// doesWithout reports whether the key in the parameter required may be missing after the planned writes, although the schema requires it.
// The parameter optional is the key prefix of an enclosing map that may be absent. The result is true in three cases: a map replaces the
// key, no key with that prefix remains, or a value replaces a map that contained the key.
func (s State) doesWithout(required, optional string) (ok bool, failure error) {
	has := func(key string, end []byte) bool {
		found, err := s([]byte(key), end)
		failure = cmp.Or(failure, err)
		return found
	}
	hasPrefix := func(prefix string) bool { return has(prefix, kv.Prefix([]byte(prefix))) }
	ok = hasPrefix(required + "/")
	for name := required; !ok && failure == nil && strings.LastIndexByte(name, '/') > 0; {
		name = name[:strings.LastIndexByte(name, '/')]
		if hasPrefix(name + "/") {
			break
		}
		ok = name+"/" == optional || has(name, []byte(name+"\x00"))
	}
	if failure != nil && kv.CodeOf(failure) == kv.PermissionDenied {
		return false, nil
	}
	return ok && failure == nil, failure
}

// Apply gives the deletion of each exempt key the range end key+"\x00". It still deletes only this key, but members do
// not check range deletions against schemas.
func (e Exempt) Apply(writes []kv.Op) {
	for i := range writes {
		if op := &writes[i]; e[string(op.Key)] {
			op.End = append(bytes.Clone(op.Key), 0)
		}
	}
}

// schemasOf returns the interface to the schemas of s, or nil if s is neither a client nor a member with schemas.
func schemasOf(s kv.Store) kv.SchemaAdmin {
	if schemas, ok := s.(kv.SchemaAdmin); ok {
		return schemas
	}
	if member, ok := s.(kv.Cluster); ok {
		return wiring.Find(s, member).Schemas
	}
	return nil
}
