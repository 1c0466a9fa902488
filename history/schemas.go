package history

import (
	"bytes"
	"context"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Violations returns the changes that violate a schema. A required key may be deleted together with all keys of an
// optional map.
func (p *Plan) Violations(ctx context.Context) (all []kv.Violation, _ error) {
	schemas := schemasOf(p.store)
	p.exempt = map[string]bool{}
	emptied := map[string]bool{"": false}
	for rest := p.Changes; len(rest) > 0 && schemas != nil; {
		writes := make([]kv.Op, p.batch(rest))
		for i := range writes {
			writes[i] = rest[i].op()
		}
		rest = rest[len(writes):]
		found, err := schemas.CheckWrites(ctx, writes)
		if err != nil {
			return nil, err
		}
		for _, v := range found {
			if _, known := emptied[v.OptionalMap]; !known {
				if emptied[v.OptionalMap], err = p.empties(ctx, []byte(v.OptionalMap)); err != nil {
					return nil, err
				}
			}
			if p.exempt[v.Key] = emptied[v.OptionalMap]; !p.exempt[v.Key] {
				all = append(all, v)
			}
		}
	}
	return all, nil
}

// schemasOf returns nil if the store has no schemas.
func schemasOf(s kv.Store) kv.SchemaAdmin {
	if j, ok := s.(joined); ok {
		s = j.Store
	}
	if schemas, ok := s.(kv.SchemaAdmin); ok {
		return schemas
	}
	member, _ := s.(kv.Cluster)
	return kv.CapabilitiesOf(s, member).Schemas
}

// empties reports whether the plan leaves no key with the prefix.
func (p *Plan) empties(ctx context.Context, prefix []byte) (bool, error) {
	byKey := func(c Change, key []byte) int { return bytes.Compare(c.Key, key) }
	first, _ := slices.BinarySearchFunc(p.Changes, prefix, byKey)
	end, _ := slices.BinarySearchFunc(p.Changes, kv.Prefix(prefix), byKey)
	changes := p.Changes[first:end]
	if slices.ContainsFunc(changes, func(c Change) bool { return c.New != nil }) {
		return false, nil
	}
	stored, err := p.store.Range(ctx, kv.Range{Key: prefix, End: kv.Prefix(prefix), KeysOnly: true, Limit: int64(len(changes)) + 1})
	return !slices.ContainsFunc(stored.KVs, func(k kv.KeyValue) bool {
		_, deleted := slices.BinarySearchFunc(changes, k.Key, byKey)
		return !deleted
	}), err
}
