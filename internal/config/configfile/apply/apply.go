// Package apply changes the keys of a store so that they are equal to a configuration, or to other
// keys. It makes all changes at one revision, and detects changes of other clients.
package apply

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/kv"
)

// Request describes a configuration that is to be written to the store.
type Request struct {
	// Prefix is added to the key of each entry.
	Prefix  string
	Entries []configfile.Entry
	// Name identifies the configuration. The list of its keys is stored under this name.
	Name string
	// Prune deletes the keys that are no longer in Entries. It affects only keys that were created
	// by an earlier request with the same Name and Prefix. A key stays if another client has
	// changed it since, or if another configuration contains it.
	Prune bool
	// Adopt makes this configuration the owner of all keys in [Request.Entries], including keys
	// that another client has created.
	Adopt bool
}

// Change is the change of one key.
type Change struct {
	Key string
	// Old and New are the values before and after the change. Old is nil only for a new key. New is
	// nil only for a deleted key.
	Old, New []byte
	// Temporary is true if the key currently has a lease or a TTL. Writing the new value removes
	// both.
	Temporary bool
	// Counterpart is the same key on the other side of a copy, and otherwise empty.
	Counterpart string
	// TTL is the remaining time of a copied key that expires.
	TTL time.Duration
}

// Plan contains the changes that make the store equal to a configuration.
type Plan struct {
	Changes []Change
	// Unchanged is the number of keys that have the right value already.
	Unchanged int
	// Retained contains the keys that [Request.Prune] would delete, but that remain because another
	// client has changed them.
	Retained []string
	// Shared lists the keys of other configurations that this one now contains too, with the same
	// value. The plan rewrites them, which stops a prune that has not seen the new record.
	Shared []string
	// Adopted lists the keys that a later prune can delete only because [Request.Adopt] is set.
	Adopted []string
	// Released lists the keys that were removed from this configuration, but are still part of
	// another configuration. They stay in the store even with [Request.Prune].
	Released []string
	// NoRecord is true if the caller lacks the permission to read the stored list of the keys that
	// this configuration has created earlier.
	NoRecord bool
	// NoOtherRecords is true if the caller lacks permission to see which keys other configurations
	// own. The plan may then delete keys that they still use.
	NoOtherRecords bool
	// SchemaLacksKey is true if the schema to be replaced is not also stored as a key. An undo
	// needs that key to restore the schema; see package schemakey.
	SchemaLacksKey bool
	// Skipped lists the keys of running programs that a copy leaves alone.
	Skipped []Skip
	// Extra lists the keys that only the target of a copy has, and that it keeps.
	Extra []string

	// versions contains the modification revision of each key that a copy has compared.
	versions map[string]kv.Revision

	adopt bool
	clock clusterclock.Reading // from the request with which New read the keys
	// before maps each key to its state in the store before the plan runs, or to nil for a new key.
	// It covers the configuration's keys and the keys to prune.
	before   map[string]*kv.KeyValue
	deleted  []string // the result of LoadDeletions
	record   *record
	others   otherRecords
	revision kv.Revision // of the keys that New has read
	compare  []kv.Compare
	ops      []kv.Op
	read     []kv.Compare // the conditions for the unchanged keys
	records  []kv.Compare // the condition for the records of other configurations
	related  []kv.Compare // the conditions of DependOn, or for the folders of a copy
}

// New compares the store with a configuration.
func New(ctx context.Context, s kv.KV, r Request) (*Plan, error) {
	keys := make([]string, len(r.Entries))
	for i, e := range r.Entries {
		keys[i] = r.Prefix + e.Key
		if strings.HasPrefix(keys[i], kv.ReservedPrefix) {
			return nil, kv.Errorf(kv.InvalidArgument, "%s: the key %q starts with %s, which is reserved for Concord",
				e.Source, keys[i], kv.ReservedPrefix)
		}
	}
	record, err := loadRecord(ctx, s, r.Name, r.Prefix)
	p := &Plan{adopt: r.Adopt, record: record, others: otherRecords{store: s, except: record.key}}
	if kv.CodeOf(err) == kv.PermissionDenied && err != nil && !r.Prune && !r.Adopt {
		p.NoRecord = true
	} else if err != nil {
		return nil, fmt.Errorf("read the list of keys that the configuration has created, in the key %q: %w", record.key, err)
	}
	sent := time.Now()
	current, err := kv.GetKeys(ctx, s, 0, keys...)
	if err != nil {
		return nil, err
	}
	p.revision, p.before = current.Revision, map[string]*kv.KeyValue{}
	p.clock = clusterclock.Reading{Cluster: current.Time, Local: sent}
	wanted := make(map[string]bool, len(keys))
	for i, key := range keys {
		wanted[key], p.before[key] = true, current.KVs[i]
		if err := p.write(ctx, key, r.Entries[i].Value, current.KVs[i]); err != nil {
			return nil, err
		}
	}
	if r.Prune {
		if err := p.prune(ctx, s, wanted); err != nil {
			return nil, err
		}
	}
	if (len(p.ops) > 0 || len(record.changes()) > 0) && !p.NoRecord {
		p.compare = append(p.compare, unchanged(record.key, record.revision))
		p.ops = append(p.ops, record.op())
	}
	return p, nil
}

// SetSchema adds the change of a schema to the plan. old is the current schema, or nil.
func (p *Plan) SetSchema(ctx context.Context, s kv.KV, old, next *kv.Schema) error {
	if old != nil && *old == *next {
		return nil
	}
	op := schemakey.Op(next)
	change := Change{Key: string(op.Key), New: op.Value}
	if old != nil {
		change.Old = schemakey.Op(old).Value
	}
	stored, err := kv.GetKeys(ctx, s, 0, change.Key)
	if err != nil {
		return fmt.Errorf("read the key %s, which the owner of the schema must be able to read and write: %w", change.Key, err)
	}
	current := stored.KVs[0]
	if current != nil && !bytes.Equal(current.Value, change.Old) {
		return fmt.Errorf("%s: %w", change.Key, ErrConflict)
	}
	p.SchemaLacksKey, p.Changes = old != nil && current == nil, append(p.Changes, change)
	p.compare, p.ops = append(p.compare, unchanged(change.Key, applyrecord.VersionOf(current).Changed)), slices.Insert(p.ops, 0, op)
	return nil
}

// Writes returns the operations of the plan. The caller must not change them.
func (p *Plan) Writes() []kv.Op { return p.ops }

// OnlyLists reports whether the plan does nothing but record which keys the configuration contains.
func (p *Plan) OnlyLists() bool { return len(p.Changes) == 0 && !p.record.recordsVersion() }

// Empty reports whether [Plan.Commit] would write nothing. A plan without changes can still update
// the record of its configuration.
func (p *Plan) Empty() bool { return len(p.ops) == 0 }

// unchanged returns the condition that key has the modification revision rev (0: does not exist).
func unchanged(key string, rev kv.Revision) kv.Compare {
	return kv.Compare{Key: []byte(key), Target: kv.CompareMod, Relation: kv.Equal, Number: int64(rev)}
}

// DeleteAsRanges rewrites each of the plan's deletes under prefix as a range delete of the same
// key. Range deletes bypass the schema check, so the caller must have validated the resulting
// configuration.
//
// For example, removing an optional section "tls" is valid, but the schema check would reject the
// delete of its required key "tls/cert".
func (p *Plan) DeleteAsRanges(prefix string) {
	for i := range p.ops {
		if op := &p.ops[i]; op.Kind == kv.OpDelete && bytes.HasPrefix(op.Key, []byte(prefix)) {
			// This range contains only the key itself.
			op.End = append(bytes.Clone(op.Key), 0)
		}
	}
}

// DependOn makes [Plan.Commit] fail with [ErrOutdated] if the keys under prefix change after the
// plan was made. These changes count:
//   - A key is created.
//   - One of the named keys is deleted. The names are relative to prefix.
//   - A key is overwritten, if the last argument is true.
func (p *Plan) DependOn(prefix string, names iter.Seq[string], values bool) {
	all := kv.Compare{Key: []byte(prefix), End: kv.Prefix([]byte(prefix)), Target: kv.CompareCreate, Relation: kv.Less}
	all.Number = int64(p.revision) + 1
	if values {
		all.Target = kv.CompareMod
	}
	p.related = append(p.related, all)
	compared := map[string]bool{}
	for _, c := range p.compare {
		compared[string(c.Key)] = true
	}
	for name := range names {
		// The range condition above cannot detect that a key was deleted. So add one condition per
		// key, which requires that the key still exists.
		if key := prefix + name; !compared[key] {
			p.related = append(p.related, kv.Compare{Key: []byte(key), Target: kv.CompareVersion, Relation: kv.Greater})
		}
	}
}

// DropDependence removes the commit conditions that [Plan.DependOn] has added, and reports whether
// there were any.
func (p *Plan) DropDependence() (had bool) {
	had, p.related = len(p.related) > 0, nil
	return had
}

// Conflict checks that p and a newer plan make the same changes. If not, it returns an error that
// wraps [ErrConflict]. The error names the first key on which the plans differ.
func (p *Plan) Conflict(later *Plan) error {
	unmatched := map[string]Change{}
	for _, c := range p.Changes {
		unmatched[c.Key] = c
	}
	for _, c := range later.Changes {
		if reflect.DeepEqual(unmatched[c.Key], c) {
			delete(unmatched, c.Key)
		} else {
			unmatched[c.Key] = c
		}
	}
	if len(unmatched) == 0 {
		return nil
	}
	return fmt.Errorf("%s: %w", slices.Min(slices.Collect(maps.Keys(unmatched))), ErrConflict)
}

// onlyDeletes reports whether the plan only deletes keys. It ignores the final put, which just
// updates the stored list of the configuration's keys.
func (p *Plan) onlyDeletes() bool {
	firstPut := slices.IndexFunc(p.ops, func(op kv.Op) bool { return op.Kind == kv.OpPut })
	return firstPut > 0 && firstPut == len(p.ops)-1 && !p.NoRecord && !p.record.recordsVersion()
}

// CheckSpace returns an error if the store is too full for the puts of [Plan.Commit]. As a test, it
// sends one put in a transaction whose condition is never true. So no key is changed.
func (p *Plan) CheckSpace(ctx context.Context, s kv.KV) error {
	if p.onlyDeletes() {
		return nil
	}
	for _, op := range slices.Backward(p.ops) {
		if op.Kind != kv.OpPut {
			continue
		}
		op.Value = nil // 'concord etcd' raises the alarm NOSPACE if a value exceeds its quota, even in a branch that does not run
		never := kv.Compare{Key: op.Key, Target: kv.CompareVersion, Relation: kv.Less, Number: 0}
		_, err := s.Txn(ctx, kv.Txn{Compare: []kv.Compare{never}, Success: []kv.Op{op}})
		if errors.Is(err, kv.ErrSchemaViolation) { // the real value can be valid
			return nil
		}
		return err
	}
	return nil
}

// ErrConflict means that another client has changed a key after [New] has read it. Nothing was
// written.
var ErrConflict = &kv.Error{
	Code: kv.FailedPrecondition, Message: "another client has changed the key at the same time; nothing was written",
}

// ErrOutdated means that another client has changed a key on which the plan depends, but which
// it does not write. Nothing was written, and a new plan can succeed.
var ErrOutdated = fmt.Errorf("a related key: %w", ErrConflict)

// Commit makes all changes at one revision, which it returns. If another client has changed one of
// the keys since [New], it changes nothing and returns an error that wraps [ErrConflict].
func (p *Plan) Commit(ctx context.Context, s kv.KV) (kv.Revision, error) {
	txn := kv.Txn{Compare: slices.Concat(p.compare, p.related, p.records, p.read), Success: p.ops}
	res, err := s.Txn(ctx, txn)
	// The limits restrict the changes, not the size of a configuration. Its own record still makes
	// two runs conflict. The condition for the other records goes only if exactly it does not fit.
	for _, optional := range []int{len(p.read), len(p.records)} {
		if IsTooLarge(err) && optional > 0 {
			txn.Compare = txn.Compare[:len(txn.Compare)-optional]
			res, err = s.Txn(ctx, txn)
		}
	}
	if errors.Is(err, kv.ErrNoSpace) && p.onlyDeletes() {
		// A full cluster accepts only deletes. Retry without the final put, which updates the list
		// of owned keys. Deleted keys that stay in that list are harmless.
		txn.Success = p.ops[:len(p.ops)-1]
		res, err = s.Txn(ctx, txn)
	}
	if err != nil || res.Succeeded {
		return res.Revision, err
	}
	keys := make([][]byte, len(p.compare))
	for i := range p.compare {
		keys[i] = p.compare[i].Key
	}
	current, err := kv.GetKeys(ctx, s, 0, keys...)
	if err != nil {
		return 0, err
	}
	for i, found := range current.KVs {
		if applyrecord.VersionOf(found).Changed != kv.Revision(p.compare[i].Number) {
			return 0, fmt.Errorf("%s: %w", keys[i], ErrConflict)
		}
	}
	if len(txn.Compare) > len(p.compare) {
		return 0, ErrOutdated
	}
	return 0, ErrConflict
}

// AwaitsJudgement reports whether the application r has not yet responded to the latest stored
// change of this configuration. An application responds by accepting or rejecting a change. Keys
// that r does not read are ignored.
func (p *Plan) AwaitsJudgement(r *kv.ConfigReader) bool {
	for key, k := range p.before { // the order has no effect
		changed := applyrecord.VersionOf(k).Changed
		// The key does not exist, and the application r has rejected a change. The key may have
		// been deleted to undo that change, so treat it as changed at the configuration's last
		// write.
		if changed == 0 && r.Rejected != 0 {
			changed = p.record.revision
		}
		if r.Reads(key) && int64(changed) > max(r.Revision, r.Rejected) {
			return true
		}
	}
	return false
}
