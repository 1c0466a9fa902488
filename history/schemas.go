package history

import (
	"bytes"
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/keys/schemaplan"
	"github.com/concord-kv/concord/kv"
)

// Violations returns the schema violations that this undo would cause.
//
// Deleting a required key, such as "tls/cert", is not a violation in these cases:
//   - The undo deletes all of "tls", and "tls" is optional.
//   - It deletes all keys that the schema covers.
//   - It replaces the key with nested keys, such as "tls/cert/file".
//   - It replaces the key with a plain value at "tls".
func (p *Plan) Violations(ctx context.Context) (all []kv.Violation, _ error) {
	var store kv.Store = p.store
	if j, ok := store.(joined); ok {
		store = j.Store
	}
	p.exempt = schemaplan.Exempt{}
	for rest := p.Changes; len(rest) > 0; {
		writes := make([]kv.Op, p.batch(rest))
		for i := range writes {
			writes[i] = rest[i].op()
		}
		found, err := p.exempt.Check(ctx, store, writes, func(key, end []byte) (bool, error) { return p.leavesKeys(ctx, key, end) })
		if err != nil {
			return nil, err
		}
		all, rest = append(all, found...), rest[len(writes):]
	}
	return all, nil
}

// leavesKeys reports whether the range from key to end will contain any key after the undo.
func (p *Plan) leavesKeys(ctx context.Context, key, end []byte) (bool, error) {
	byKey := func(c Change, key []byte) int { return bytes.Compare(c.Key, key) }
	first, _ := slices.BinarySearchFunc(p.Changes, key, byKey)
	after, _ := slices.BinarySearchFunc(p.Changes, end, byKey)
	changes := p.Changes[first:after]
	if slices.ContainsFunc(changes, func(c Change) bool { return c.New != nil }) {
		return true, nil
	}
	stored, err := p.store.Range(ctx, kv.Range{Key: key, End: end, KeysOnly: true, Limit: int64(len(changes)) + 1})
	return slices.ContainsFunc(stored.KVs, func(k kv.KeyValue) bool {
		_, deleted := slices.BinarySearchFunc(changes, k.Key, byKey)
		return !deleted
	}), err
}
