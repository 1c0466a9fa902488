package machine

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// maxSchemaChanges is the maximum number of schemas that one transaction can change. The limit
// exists because each change copies the table of schemas.
const maxSchemaChanges = 100

// Effect describes the changes of a transaction that matter for schema validation.
//
// It is computed before the transaction is proposed, and again when it is applied. Comparing the
// two values of the hash [Effect.Basis] shows whether the validation is outdated.
type Effect struct {
	// Schemas contains all schemas after the transaction. Changes contains the schemas that it sets
	// or removes.
	Schemas *Schemas
	Changes []kv.Schema
	// Strict lists the affected schemas that have the option [kv.Schema.Strict]. A schema is
	// affected if the transaction sets it, or writes a key under its prefix.
	Strict []*Schema
	// Basis detects an outdated schema validation: if it changes, the transaction must be validated
	// again. It is a hash of:
	//   - the revision of the schemas
	//   - the results of the transaction's comparisons
	//   - the version of the keys under each schema in [Effect.Strict]
	//
	// It is 0 if [Effect.Changes] and [Effect.Strict] are empty.
	Basis  uint64
	writes []*kv.Op
}

// SetsValue reports whether one of the writes that the transaction will execute gives key a new
// value.
func (e *Effect) SetsValue(key string) bool {
	return slices.ContainsFunc(e.writes, func(op *kv.Op) bool { return setsValue(op) && string(op.Key) == key })
}

// strictFor appends each schema that has the option [kv.Schema.Strict] and applies to a key that op
// can change.
func (s *Schemas) strictFor(all []*Schema, op *kv.Op) []*Schema {
	if one := s.table.of(op.Key); one != nil && one.Strict {
		all = append(all, one)
	}
	if len(op.End) > 0 {
		i, _ := slices.BinarySearch(s.table.prefixes, string(op.Key))
		for ; i < len(s.All()) && rangeContains(op, s.table.prefixes[i]); i++ {
			if s.All()[i].Strict {
				all = append(all, s.All()[i])
			}
		}
	}
	return all
}

// rangeContains reports whether key is in the range that op deletes.
func rangeContains(op *kv.Op, key string) bool {
	beforeEnd := key < string(op.End) || string(op.End) == "\x00"
	return key >= string(op.Key) && beforeEnd
}

// Concern reports whether op changes a schema or a key that has a schema. The member must check
// such a write before it proposes it.
func (s *Schemas) Concern(op *kv.Op) bool {
	return schemakey.Changes(op) || s.For(op) != nil || s.strictFor(nil, op) != nil
}

// CheckSchemaOwner returns nil if the caller may change the schema of a key prefix.
func CheckSchemaOwner(caller *auth.Subject, prefix string) error {
	err := caller.CheckRight(kv.ManageCluster)
	if err == nil {
		return nil
	}
	// Require a write permission specifically for schema keys, not a broad one such as for all
	// keys. Broad permissions may date from before schemas were stored in keys (feature level 4),
	// and must not gain control over them.
	mayWrite := func(key string) bool { return caller.CheckKeys(kv.WriteAccess, []byte(key), nil) == nil }
	outsideSchemas := schemakey.Prefix[:len(schemakey.Prefix)-1] // only a wider permission includes this key
	if mayWrite(schemakey.Prefix+prefix) && !mayWrite(outsideSchemas) {
		return nil
	}
	return fmt.Errorf("%w: a change of the schema needs the role %s, or a write permission for the prefix %q",
		err, kv.ClusterRole, schemakey.Prefix+prefix)
}

// managesSchema reports whether the caller is an administrator, and t does nothing but change one
// schema. In that case, the caller needs no permission for the key in which the schema is stored.
func (m *Machine) managesSchema(caller *auth.Subject, t *kv.Txn) bool {
	singleOp := len(t.Success) == 1 && len(t.Compare)+len(t.Failure) == 0
	if !singleOp || !schemakey.Changes(&t.Success[0]) {
		return false
	}
	return m.Settings().Level >= Level4 && caller.CheckRight(kv.ManageCluster) == nil
}

// Effect returns the effect that t would have now.
func (v View) Effect(t *kv.Txn) (Effect, error) {
	p := plan{txnReader: &viewReader{View: v.keys}, revision: v.keys.Revision(), compacted: v.keys.CompactRevision()}
	p.checkPut = func(txnReader, *kv.Op) error { return nil }
	if err := p.check(t); err != nil {
		return Effect{}, err
	}
	return v.m.effectOf(t, &p, &v.caller)
}

func (m *Machine) effectOf(t *kv.Txn, p *plan, caller *auth.Subject) (Effect, error) {
	e := Effect{Schemas: m.Schemas(), writes: p.writes}
	for _, op := range p.writes {
		if schemakey.Changes(op) && m.Settings().Level >= Level4 {
			if err := e.change(t, p, op, caller); err != nil {
				return e, err
			}
		}
	}
	for _, op := range p.writes {
		e.Strict = e.Schemas.strictFor(e.Strict, op)
		slices.SortFunc(e.Strict, func(a, b *Schema) int { return cmp.Compare(a.Prefix, b.Prefix) })
		e.Strict = slices.Compact(e.Strict)
	}
	if len(e.Strict)+len(e.Changes) == 0 {
		return e, nil
	}
	basis := fmt.Append(nil, e.Schemas.Revision, len(e.Changes), p.outcomes)
	for _, s := range e.Strict {
		basis = fmt.Append(basis, versionOf(p.txnReader, s.Prefix))
	}
	e.Basis = hashBytes(basis) | 1
	return e, nil
}

// versionOf returns two numbers: how many keys start with prefix, and the highest mod revision of
// these keys. Every write in the prefix changes at least one of the two numbers.
func versionOf(keys txnReader, prefix string) (version [2]int64) {
	keys.Ascend([]byte(prefix), kv.Prefix([]byte(prefix)), func(r mvcc.Record) bool {
		version = [2]int64{version[0] + 1, max(version[1], int64(r.ModRevision))}
		return true
	})
	return version
}

// change records in e that op sets or removes a schema. op must put or delete one of the special
// keys in which schemas are stored.
func (e *Effect) change(t *kv.Txn, p *plan, op *kv.Op, caller *auth.Subject) error {
	s, err := schemakey.Parse(op)
	if err != nil {
		return err
	}
	old := e.Schemas.Get(s.Prefix)
	removes := s.Document == ""
	alreadyRemoved := old == nil && removes
	alreadySet := old != nil && old.Schema == s
	if alreadyRemoved || alreadySet {
		return nil
	}
	if len(e.Changes) == maxSchemaChanges {
		return kv.Errorf(kv.InvalidArgument, "a transaction can change at most %d schemas", maxSchemaChanges)
	}
	// A conditional removal of a schema may be an undo of the write that first stored the schema in
	// a key. The undo must keep a schema that already existed before that write.
	if removes && len(t.Compare) > 0 {
		key, _ := p.Get(op.Key)
		// Check whether the schema was created together with the key that stores it. A schema from
		// before feature level 4 got its key only later.
		createdTogether := uint64(key.CreateRevision) == old.since && key.Version > 0
		switch {
		case createdTogether: // remove the schema
		case key.Version <= 1:
			return nil
		default:
			return kv.Errorf(kv.FailedPrecondition, "the history of the schema of %q begins at revision %d; "+
				"return to that revision, or remove the schema itself", s.Prefix, key.CreateRevision)
		}
	}
	next, err := e.Schemas.with(&s, p.revision+1)
	if err = cmp.Or(CheckSchemaOwner(caller, s.Prefix), err); err != nil {
		return err
	}
	e.Schemas = next
	e.Changes = append(e.Changes, s)
	if s.Strict {
		e.Strict = append(e.Strict, next.Get(s.Prefix))
	}
	return nil
}

// After predicts the keys and values under prefix after the transaction that e describes. It
// returns one put per key, sorted by key. It may omit keys once the result exceeds
// [kv.MaxStrictKeys] or [kv.MaxStrictBytes].
func (v View) After(e *Effect, prefix string) []kv.Op {
	keys := map[string]kv.Op{}
	gone := map[string]bool{}
	size := 0
	var ranges []*kv.Op
	removed := func(key string) bool {
		return gone[key] || slices.ContainsFunc(ranges, func(op *kv.Op) bool { return rangeContains(op, key) })
	}
	for _, op := range slices.Backward(e.writes) { // the last write of a key counts; nested transactions can write it twice
		key := string(op.Key)
		if len(op.End) > 0 {
			ranges = append(ranges, op)
			continue
		}
		if op.Kind == kv.OpPut && bytes.HasPrefix(op.Key, []byte(prefix)) && !removed(key) {
			next := *op
			if op.IgnoreValue {
				old, _ := v.keys.Get(op.Key, 0)
				next.Value = old.Value
			}
			keys[key] = next
		}
		gone[key] = true
	}
	(&viewReader{View: v.keys}).Ascend([]byte(prefix), kv.Prefix([]byte(prefix)), func(r mvcc.Record) bool {
		if key := string(r.Key); !removed(key) || keys[key].IgnoreLease {
			op, written := keys[key]
			if !written {
				op = kv.Op{Kind: kv.OpPut, Key: r.Key, Value: r.Value}
			}
			op.Lease = r.Lease
			op.TTL = r.Expires.Sub(0)
			keys[key] = op
			size = size + len(op.Value)
		}
		return len(keys) <= kv.MaxStrictKeys && size <= kv.MaxStrictBytes
	})
	return slices.SortedFunc(maps.Values(keys), func(a, b kv.Op) int { return bytes.Compare(a.Key, b.Key) })
}
