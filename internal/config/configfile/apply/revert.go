package apply

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/kv"
)

// The methods in this file examine or revert a plan after its commit. Their parameter written is the revision of the commit.
// They work without the history.

// Versions returns the ModRevision of each configuration key just after the plan was committed. Pass the revision that [Plan.Commit]
// returned.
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
	return changed, unchanged
}

// StillCurrent returns an error if another client has changed one of the configuration's keys. If the plan is committed, pass the
// revision of that commit, so that the plan's own writes do not count. Otherwise, pass 0.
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

// Revert undoes a committed plan in one transaction. Pass the revision that [Plan.Commit] returned. If another client has overwritten
// any of the plan's changes, Revert writes nothing.
func (p *Plan) Revert(ctx context.Context, s kv.KV, written kv.Revision) (kv.Revision, error) {
	current, err := p.readChanged(ctx, s, written)
	record := p.record
	if err == nil && !p.NoRecord {
		record, err = loadRecord(ctx, s, record.key[len(applyrecord.Prefix):], record.prefix)
	}
	if err != nil {
		return 0, err
	}
	var back Plan
	for _, c := range p.Changes {
		op, old := kv.Op{Kind: kv.OpPut, Key: []byte(c.Key), Value: c.Old}, p.before[c.Key]
		switch {
		case old != nil && old.Expires != 0:
			op.TTL = max(old.Expires.Sub(p.now), time.Millisecond)
		case old != nil:
			op.Lease = old.Lease
		case c.Old != nil:
		case schemakey.Is(op.Key):
			op.Kind = kv.OpDelete
		default:
			op.Kind, op.End = kv.OpDelete, []byte(c.Key+"\x00") // see DeleteAsRanges
		}
		back.compare, back.ops = append(back.compare, unchanged(c.Key, applyrecord.VersionOf(current[c.Key]).Changed)), append(back.ops, op)
		// Record the key as owned by this configuration only if it was owned before the plan that is being reverted.
		record.written(c.Key, current[c.Key], old != nil && p.owned[c.Key].Version == applyrecord.VersionOf(old))
	}
	back.record = record
	if !p.NoRecord {
		back.compare, back.ops = append(back.compare, unchanged(record.key, record.revision)), append(back.ops, record.op())
	}
	record.moved = true // on a full cluster, Commit must not retry without the last write
	author := *cmp.Or(kv.AuthorOf(ctx), new(kv.Author))
	author.Reverts = written
	return back.Commit(kv.WithAuthor(ctx, author), s)
}
