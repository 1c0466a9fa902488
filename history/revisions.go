package history

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// forRevisions returns a plan that undoes the changes made in the given revisions.
func (p Plan) forRevisions(ctx context.Context, revisions ...kv.Revision) (*Plan, error) {
	p.Request.Revisions = slices.Compact(slices.Sorted(slices.Values(revisions)))
	changes, err := p.readRecords(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range changes {
		if isRecord(c.Key) {
			p.changedRecords = append(p.changedRecords, c.Key)
		}
	}
	if len(p.changedRecords) < len(changes) {
		changes = slices.DeleteFunc(changes, func(c keyEvent) bool { return isRecord(c.Key) }) // see updateRecords
	}
	slices.SortStableFunc(changes, func(a, b keyEvent) int { return bytes.Compare(a.Key, b.Key) })
	var names [][]byte
	var keys []*keyUndo
	for first, i := 0, 1; i <= len(changes); i++ {
		if i == len(changes) || !bytes.Equal(changes[i].Key, changes[first].Key) {
			names, keys, first = append(names, changes[first].Key), append(keys, &keyUndo{selected: changes[first:i]}), i
		}
	}
	current, err := p.readKeys(ctx, p.Request.Base, names)
	if err != nil {
		return nil, err
	}
	p.Request.Base = current.Revision
	for i, k := range keys {
		k.current = current.KVs[i]
	}
	gaps, err := p.readOthers(ctx, keys)
	if err := cmp.Or(err, p.readLargeValues(ctx, keys)); err != nil {
		return nil, err
	}
	for _, k := range keys {
		if err := p.revert(ctx, k, k.conflict(gaps, p.Request.Base)); err != nil {
			return nil, err
		}
	}
	if err := p.skipUnchecked(ctx); err != nil {
		return nil, err
	}
	return &p, p.planRecords(ctx)
}

// A large change, such as an import, can consist of several transactions. partDistance is how many
// revisions [Plan.findOtherParts] looks ahead to find more of them.
const partDistance = 200

// findOtherParts checks whether the undo would revert only a part of a change. A large change, such
// as an import, consists of several transactions. If some are not selected, p.partOf is set to the
// first revision of the change.
func (p *Plan) findOtherParts(ctx context.Context) error {
	for i := range p.Records {
		if first := p.Records[i].Author.Continues; first != 0 && !slices.Contains(p.Request.Revisions, first) {
			p.partOf = first
			return nil
		}
	}
	newest := &p.Records[0]
	first := cmp.Or(newest.Author.Continues, newest.Revision)
	page, err := p.store.Records(ctx, kv.HistoryQuery{
		Key: p.Request.Key, End: p.Request.End, Series: keySeries, NoChanges: true,
		MinRevision: newest.Revision + 1, MaxRevision: newest.Revision + partDistance, Limit: partDistance,
	})
	if slices.ContainsFunc(page.Records, func(r kv.HistoryRecord) bool { return r.Author.Continues == first }) {
		p.partOf = first
	}
	return err
}

// readLargeValues reads old values from the store's memory if they were too large to be recorded in
// the history. This is not possible for compacted revisions.
func (p *Plan) readLargeValues(ctx context.Context, keys []*keyUndo) error {
	events, names := map[kv.Revision][]*keyEvent{}, map[kv.Revision][][]byte{}
	for _, k := range keys {
		if e := k.oldest(); e.Omitted == kv.ValueTooLarge && e.Prev != nil {
			events[e.revision], names[e.revision] = append(events[e.revision], e), append(names[e.revision], e.Key)
		}
	}
	for rev := range events {
		old, err := p.readKeys(ctx, rev-1, names[rev])
		if err != nil && !errors.Is(err, kv.ErrCompacted) {
			return err
		}
		for i, k := range old.KVs {
			events[rev][i].Prev, events[rev][i].prevFromMemory = k, true
			if err := p.memory.add(int64(len(valueOf(k)))); err != nil {
				return err
			}
		}
	}
	return nil
}

// readKeys is like [kv.GetKeys], but also works with a store that permits only a few operations per
// transaction.
func (p *Plan) readKeys(ctx context.Context, rev kv.Revision, keys [][]byte) (all kv.GetKeysResult, _ error) {
	all.Revision = rev
	for part := range slices.Chunk(keys, p.Request.Limits.Ops) {
		res, err := kv.GetKeys(ctx, p.store, all.Revision, part...)
		if err != nil {
			return all, err
		}
		all.Header, all.KVs = res.Header, append(all.KVs, res.KVs...)
	}
	return all, nil
}

// readRecords reads the history records of the revisions to undo into p.Records. It returns the key
// changes in these records, newest first.
func (p *Plan) readRecords(ctx context.Context) (changes []keyEvent, err error) {
	r := &p.Request
	var gaps []kv.HistoryGap
	var latest kv.Revision
	visible := map[kv.Revision]int{}
	for page, err := range Pages(ctx, p.store, kv.HistoryQuery{Key: r.Key, End: r.End, Series: keySeries, Revisions: r.Revisions}) {
		if err != nil {
			return nil, err
		}
		gaps, latest = addGaps(gaps, page.Gaps), page.Revision
		for _, record := range page.Records {
			for _, c := range record.Changes {
				changes = append(changes, keyEvent{KeyChange: c, revision: record.Revision, author: &record.Author})
				if err := p.memory.add(changeOverhead + int64(len(c.Key)+c.PrevSize+2*c.NewSize)); err != nil {
					return nil, err
				}
			}
			if visible[record.Revision] == 0 {
				head := record
				head.Changes, head.Partial = nil, false
				p.Records = append(p.Records, head)
			}
			visible[record.Revision] += len(record.Changes)
		}
	}
	for _, rev := range r.Revisions {
		if visible[rev] == 0 {
			return nil, missingRevision(rev, latest, gaps, len(r.Key) > 0)
		}
	}
	for _, record := range p.Records {
		if hidden := record.Total - visible[record.Revision]; hidden > 0 && len(r.Key) == 0 {
			return nil, kv.Errorf(kv.PermissionDenied, "revision %d also changed keys that the caller may not read (%d of %d); "+
				"to revert only a part, select it with a prefix; nothing was written", record.Revision, hidden, record.Total)
		}
	}
	return changes, nil
}

func missingRevision(rev, latest kv.Revision, gaps []kv.HistoryGap, selected bool) error {
	if rev > latest {
		return fmt.Errorf("revision %d: %w; the latest revision is %d", rev, kv.ErrFutureRevision, latest)
	}
	gaps = slices.DeleteFunc(gaps, func(g kv.HistoryGap) bool { return rev < g.From || rev > g.To })
	switch {
	case len(gaps) > 0:
		return gapError("revision %d is not in the history, which lacks %v; nothing was written", rev, cmp.Or(mainGap(gaps), &gaps[0]))
	case selected:
		return kv.Errorf(kv.NotFound, "revision %d did not change the selected keys; nothing was written", rev)
	case rev == 1:
		return kv.Errorf(kv.NotFound, "revision 1 is the empty store and has no changes; nothing was written")
	}
	return kv.Errorf(kv.PermissionDenied, "revision %d changed no key that the caller may read; nothing was written", rev)
}

// revert plans the undo of the changes of one key.
func (p *Plan) revert(ctx context.Context, k *keyUndo, conflict Reason) error {
	switch oldest := k.oldest(); {
	case oldest.Prev != nil && oldest.Omitted != 0 && !oldest.prevFromMemory:
		ended, err := p.ended(ctx, oldest.Prev)
		p.skip(oldest.Key, cmp.Or(ended, skipReasons[oldest.Omitted]))
		return err
	case equal(k.current, oldest.Prev):
	case conflict != "" && isRecord(oldest.Key) && len(p.Request.Key) == 0: // see planRecords
	case conflict == "" || p.Request.Force:
		return p.add(ctx, Change{oldest.Key, k.current, oldest.Prev})
	case isTemporary(k.current) && isTemporary(oldest.Prev) && keyclass.Of(k.current) != "":
		// Skip the key without reporting a conflict. It is a temporary key, such as a lock, that a
		// running client has written again.
		p.skip(oldest.Key, Temporary)
	default:
		p.skip(oldest.Key, conflict)
	}
	return nil
}
