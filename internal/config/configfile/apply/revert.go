package apply

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/kv"
)

// The methods in this file examine or revert a plan after its commit. Their parameter written is
// the revision of the commit. They work without the history.

// Versions returns the ModRevision of each configuration key just after the plan was committed.
// Pass the revision that [Plan.Commit] returned. The keys that [Plan.LoadDeletions] has found count
// as unchanged since their deletion.
func (p *Plan) Versions(written kv.Revision) (changed, unchanged map[string]kv.Revision) {
	changed, unchanged = map[string]kv.Revision{}, map[string]kv.Revision{}
	for _, c := range p.Changes {
		if !schemakey.Is([]byte(c.Key)) {
			changed[c.Key] = written
		}
	}
	for key, k := range p.before { // the order has no effect
		if _, isChanged := changed[key]; !isChanged {
			unchanged[key] = k.ModRevision
		}
	}
	for _, key := range p.deleted {
		unchanged[key] = p.record.revision
	}
	return changed, unchanged
}

// LastApplied returns the revision at which an earlier plan has last written the configuration, or
// 0 if it is unknown. Unlike [Plan.Versions], it also covers a change that has only deleted keys.
func (p *Plan) LastApplied() kv.Revision { return p.record.revision }

// LoadDeletions finds the keys that the plan at [Plan.LastApplied] has deleted. It finds none if
// the state before that plan is compacted.
func (p *Plan) LoadDeletions(ctx context.Context, s kv.KV) (err error) {
	if p.record.revision == 0 {
		return nil
	}
	p.deleted, err = p.record.lastDeletions(ctx, s)
	if errors.Is(err, kv.ErrCompacted) {
		return nil
	}
	return err
}

// StillCurrent returns an error if another client has changed one of the configuration's keys. If
// the plan is committed, pass the revision of that commit, so that the plan's own writes do not
// count. Otherwise, pass 0.
func (p *Plan) StillCurrent(ctx context.Context, s kv.KV, written kv.Revision) error {
	others := maps.Clone(p.before)
	if written != 0 {
		changed, err := p.readChanged(ctx, s, written)
		if err != nil {
			return err
		}
		maps.DeleteFunc(others, func(key string, _ *kv.KeyValue) bool { _, ok := changed[key]; return ok })
	}
	keys := slices.Sorted(maps.Keys(others))
	res, err := kv.GetKeys(ctx, s, 0, keys...)
	for i, k := range res.KVs {
		if old := others[keys[i]]; (k == nil) != (old == nil) || k != nil && !bytes.Equal(k.Value, old.Value) {
			return kv.Errorf(kv.FailedPrecondition, "another client has changed %q since", keys[i])
		}
	}
	return err
}

func (p *Plan) readChanged(ctx context.Context, s kv.KV, written kv.Revision) (map[string]*kv.KeyValue, error) {
	var keys []string
	for _, c := range p.Changes {
		keys = append(keys, c.Key)
	}
	res, err := kv.GetKeys(ctx, s, 0, keys...)
	current := map[string]*kv.KeyValue{}
	for i, k := range res.KVs {
		current[keys[i]] = k
		if (k == nil) != (p.Changes[i].New == nil) || k != nil && k.ModRevision != written {
			return nil, kv.Errorf(kv.FailedPrecondition, "another client has changed %q since", keys[i])
		}
	}
	return current, err
}

// Revert undoes a committed plan in one transaction. Pass the revision that [Plan.Commit] returned.
// If another client has overwritten any of the plan's changes, Revert writes nothing.
func (p *Plan) Revert(ctx context.Context, s kv.KV, written kv.Revision) (kv.Revision, error) {
	current, err := p.readChanged(ctx, s, written)
	record := p.record
	if err == nil && !p.NoRecord {
		record, err = loadRecord(ctx, s, record.key[len(applyrecord.Prefix):], record.prefix)
	}
	if err != nil {
		return 0, err
	}
	back := Plan{record: record, NoRecord: p.NoRecord}
	for _, c := range p.Changes {
		op, old := kv.Op{Kind: kv.OpPut, Key: []byte(c.Key), Value: c.Old}, p.before[c.Key]
		switch {
		case old != nil && old.Expires != 0:
			p.clock.SetExpiry(&op, old.Expires)
		case old != nil:
			op.Lease = old.Lease
		case c.Old != nil:
		case schemakey.Is(op.Key):
			op.Kind = kv.OpDelete
		default:
			op.Kind, op.End = kv.OpDelete, []byte(c.Key+"\x00") // see DeleteAsRanges
		}
		back.compare, back.ops = append(back.compare, unchanged(c.Key, applyrecord.VersionOf(current[c.Key]).Changed)), append(back.ops, op)
	}
	if !p.NoRecord {
		p.revertRecord(record, current, written)
		back.compare, back.ops = append(back.compare, unchanged(record.key, record.revision)), append(back.ops, record.op())
	}
	author := *cmp.Or(kv.AuthorOf(ctx), new(kv.Author))
	author.Reverts = written
	return back.Commit(kv.WithAuthor(ctx, author), s)
}

// revertRecord takes the effects of the plan out of r, the current record of its configuration.
// current contains the keys that [Plan.Revert] writes.
func (p *Plan) revertRecord(r *record, current map[string]*kv.KeyValue, written kv.Revision) {
	for _, key := range p.record.changes() {
		r.keys.Take(key, p.record.stored)
	}
	for key, k := range current { // the order has no effect
		p.restoreVersion(r, key, nextVersion(k))
	}
	for _, key := range p.Shared {
		p.restoreVersion(r, key, applyrecord.Version{Created: p.before[key].CreateRevision, Changed: written})
	}
	if r.revision != written { // a later run has stated what the configuration contains
		r.keys.KeepContents(r.stored)
	}
}

// restoreVersion makes the version now of a key as prunable as the key was before the plan.
func (p *Plan) restoreVersion(r *record, key string, now applyrecord.Version) {
	old := p.before[key]
	e, listed := r.keys[key]
	switch {
	case old == nil:
	case describes(p.others.keys[key], old): // the caller may be unable to update the other record
		e.Key, e.Version = old.Key, now
		e.Foreign, e.Released = false, !r.keys.Contains(key)
		r.keys[key] = e
	case listed:
		r.keys[key] = e.Restored(applyrecord.VersionOf(old), now)
	}
}
