package history

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/kv"
)

// 'concord apply' stores a record that lists the keys of a configuration with their revisions. An
// undo gives these keys new revisions, so it cannot simply restore the old value of the record.

func isRecord(key []byte) bool { return bytes.HasPrefix(key, []byte(applyrecord.Prefix)) }

// changesOwnership reports whether c changes which versions of keys a configuration may prune.
func changesOwnership(c kv.KeyChange) bool {
	if !isRecord(c.Key) {
		return false
	}
	before, _ := applyrecord.Decode(c.Prev) // an invalid record has no entries
	after, _ := applyrecord.Decode(c.New)
	return slices.ContainsFunc(before.Differences(after), func(key string) bool { return before[key].Version != after[key].Version })
}

// resolveRecord returns the old key-value pair k in a form that an undo can write back. In a
// record, the revision 0 stands for k.ModRevision, which the write changes.
func resolveRecord(k *kv.KeyValue) *kv.KeyValue {
	if k == nil || !isRecord(k.Key) {
		return k
	}
	entries, err := applyrecord.Decode(k)
	if err != nil || len(entries) == 0 {
		return k
	}
	resolved := *k
	resolved.Value = applyrecord.Op(k.Key, entries).Value
	return &resolved
}

// restoredKey is a key that has its old value again, but with other revisions. The version old is
// zero if the undo has deleted the key.
type restoredKey struct{ old, now applyrecord.Version }

// planRecords completes a plan that writes no key. The reverted change can still have had an
// effect, such as an adoption. The records are then the changes of the plan.
func (p *Plan) planRecords(ctx context.Context) (err error) {
	if len(p.Changes) > 0 {
		return nil
	}
	p.Changes, err = p.recordChanges(ctx, p.Request.Base, map[string]restoredKey{}, true)
	return err
}

// updateRecords updates the records after the undo has written a batch at the revision rev. It uses
// separate transactions, because many users lack the permission to write the records.
func (p *Plan) updateRecords(ctx context.Context, batch []Change, rev kv.Revision, isLast bool) error {
	restored := map[string]restoredKey{}
	for _, c := range batch {
		now := applyrecord.Version{Created: rev, Changed: rev}
		if c.Old != nil {
			now.Created = c.Old.CreateRevision
		}
		restored[string(c.Key)] = restoredKey{old: applyrecord.VersionOf(c.New), now: now}
	}
	changes, err := p.recordChanges(ctx, 0, restored, isLast)
	if err != nil {
		return err
	}
	for _, c := range changes {
		if _, failure := p.write(ctx, []Change{c}); failure != nil { // the caller may own the others
			err = fmt.Errorf("update %s: %w", quote(c.Key), failure)
		}
	}
	for _, u := range p.recordUndos {
		if u.incomplete && err == nil {
			err = fmt.Errorf("the history lacks the old value of %s", quote(u.key))
		}
	}
	return err
}

// recordChanges returns the writes that restore the entries of the restored keys, in the records at
// the revision base. With isLast, they also restore the entries of keys that need no write.
func (p *Plan) recordChanges(ctx context.Context, base kv.Revision, restored map[string]restoredKey, isLast bool) ([]Change, error) {
	current, _, err := p.permittedRecords(ctx, base)
	if err == nil && p.recordUndos == nil {
		p.recordUndos, err = p.readRecordUndos(ctx, current)
	}
	if err == nil && isLast {
		err = p.addRewritten(ctx, base, restored)
	}
	if err != nil {
		return nil, fmt.Errorf("read the records of apply: %w", err)
	}
	var changes []Change
	for _, u := range p.recordUndos {
		c := Change{Key: u.key, Old: current[string(u.key)]}
		stored, invalid := applyrecord.Decode(c.Old)
		entries := u.revert(stored, restored, isLast)
		if invalid != nil || len(entries.Differences(stored)) == 0 {
			continue
		}
		if len(entries) > 0 {
			c.New = &kv.KeyValue{Key: c.Key, Value: applyrecord.Op(c.Key, entries).Value}
		}
		changes = append(changes, c)
	}
	return changes, nil
}

// revert returns the entries of the record after a batch of the undo.
func (u *recordUndo) revert(stored applyrecord.Entries, restored map[string]restoredKey, isLast bool) applyrecord.Entries {
	entries := maps.Clone(stored)
	if isLast {
		for _, key := range u.unwritten {
			entries.Take(key, u.old)
		}
	}
	for key, k := range restored { // the order has no effect
		entries.Take(key, u.old)
		if e, listed := entries[key]; listed {
			entries[key] = e.Restored(k.old, k.now)
		}
	}
	// Without this, another configuration could prune a key that is still in the files of this one.
	if !u.revertsContents {
		entries.KeepContents(stored)
	}
	return entries
}

// addRewritten adds the keys that need no write, because they have their old value with a newer
// revision. Their old entries would otherwise look like a change by hand.
func (p *Plan) addRewritten(ctx context.Context, base kv.Revision, restored map[string]restoredKey) error {
	var keys [][]byte
	for _, u := range p.recordUndos {
		for _, key := range u.unwritten {
			keys = append(keys, []byte(key))
		}
	}
	slices.SortFunc(keys, bytes.Compare)
	current, err := p.readKeys(ctx, base, slices.CompactFunc(keys, bytes.Equal))
	if err != nil {
		return err
	}
	for _, now := range current.KVs {
		if modRevision(now) <= p.target() {
			continue
		}
		past := newCursor(p.store, now.Key, nil, p.target())
		if err := past.fill(ctx); err != nil {
			return err
		}
		old, _ := past.take(now.Key) // an unknown value counts as different
		if equal(old, now) {
			restored[string(now.Key)] = restoredKey{old: applyrecord.VersionOf(old), now: applyrecord.VersionOf(now)}
		}
	}
	return nil
}
