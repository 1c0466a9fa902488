package history

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/keys/schemaplan"
	"github.com/concord-kv/concord/internal/layout/schemakey"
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

// schemaChange describes how a schema has changed since the target of an undo. Old is its current
// state, and New the state to restore.
type schemaChange struct {
	Change
	revision kv.Revision // of the last change
	// withKeys is true if a transaction has changed the schema together with other keys. New is
	// then the state before the first such transaction.
	withKeys bool
}

func (s *schemaChange) prefix() []byte { return s.Key[len(schemakey.Prefix):] }

// addSchemas restores the schemas that were changed together with the selected keys: neither might
// be valid without the other. A schema that was only set on its own stays, and checks the undo.
func (p *Plan) addSchemas(ctx context.Context) error {
	if !p.Recorded || len(p.Request.End) == 0 || p.Request.To >= p.Request.Base {
		return nil
	}
	changes, err := p.readSchemaChanges(ctx)
	if err != nil && kv.CodeOf(err) != kv.PermissionDenied {
		return err
	}
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		s := changes[key]
		coversPrefix := p.Request.reaches(string(kv.Prefix(s.prefix())))
		switch {
		case p.Request.selects(key) && !isHidden(s.Key, p.Request.Key): // planned like any other key
		case s.withKeys && equal(s.Old, s.New):
		case s.withKeys && coversPrefix && p.mayWrite(ctx, s.Change):
			p.Changes = append(p.Changes, s.Change)
		default:
			p.keptSchemas = append(p.keptSchemas, *s)
		}
	}
	slices.SortFunc(p.Changes, func(a, b Change) int { return bytes.Compare(a.Key, b.Key) })
	return nil
}

// readSchemaChanges returns the changed schemas whose prefixes start in the selected range.
func (p *Plan) readSchemaChanges(ctx context.Context) (map[string]*schemaChange, error) {
	r, start := &p.Request, []byte(schemakey.Prefix)
	q := kv.HistoryQuery{Key: slices.Concat(start, r.Key), End: slices.Concat(start, r.End), Series: keySeries}
	q.MinRevision, q.MaxRevision = r.To+1, r.Base
	if string(r.End) == "\x00" {
		q.End = kv.Prefix(start)
	}
	changes := map[string]*schemaChange{}
	for page, err := range Pages(ctx, p.store, q) {
		if err != nil {
			return nil, err
		}
		for _, record := range page.Records {
			for _, c := range record.Changes {
				s := changes[string(c.Key)]
				if s == nil {
					current, err := kv.GetKeys(ctx, p.store, r.Base, c.Key)
					if err != nil {
						return nil, err
					}
					s = &schemaChange{Change: Change{Key: c.Key, Old: current.KVs[0]}, revision: record.Revision}
					changes[string(c.Key)] = s
				}
				if record.Total > 1 {
					s.New, s.withKeys = c.Prev, c.Omitted == 0
				}
				if err := p.memory.add(s.size()); err != nil {
					return nil, err
				}
			}
		}
	}
	return changes, nil
}

// mayWrite reports whether the caller has the permission for c. It sends the write with a condition
// that is never true. The commit reports all other errors.
func (p *Plan) mayWrite(ctx context.Context, c Change) bool {
	never := kv.Compare{Key: c.Key, Target: kv.CompareMod, Relation: kv.Less}
	_, err := p.store.Txn(ctx, kv.Txn{Compare: []kv.Compare{never}, Success: []kv.Op{c.op()}})
	return kv.CodeOf(err) != kv.PermissionDenied
}
