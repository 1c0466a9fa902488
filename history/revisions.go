package history

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// forRevisions returns the plan that reverts revisions.
func (p Plan) forRevisions(ctx context.Context, revisions ...kv.Revision) (*Plan, error) {
	p.Request.Revisions = slices.Compact(slices.Sorted(slices.Values(revisions)))
	changes, err := p.readRecords(ctx)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(changes, func(c kv.KeyChange) bool { return !isRecord(c.Key) }) {
		changes = slices.DeleteFunc(changes, func(c kv.KeyChange) bool { return isRecord(c.Key) }) // see updateRecords
	}
	slices.SortStableFunc(changes, compareKeys)
	var keys [][]byte
	var byKey [][]kv.KeyChange // newest first
	for first, i := 0, 1; i <= len(changes); i++ {
		if i == len(changes) || !bytes.Equal(changes[i].Key, changes[first].Key) {
			keys, byKey, first = append(keys, changes[first].Key), append(byKey, changes[first:i]), i
		}
	}
	current, err := p.readKeys(ctx, p.Request.Base, keys)
	if err != nil {
		return nil, err
	}
	p.Request.Base = current.Revision
	for i, changes := range byKey {
		if err := p.revert(ctx, changes, current.KVs[i]); err != nil {
			return nil, err
		}
	}
	return &p, nil
}

// readKeys is like [kv.GetKeys], also for a store that permits only few operations per transaction.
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

// readRecords sets p.Records, and returns their changes, newest first.
func (p *Plan) readRecords(ctx context.Context) (changes []kv.KeyChange, err error) {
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
				if err := p.memory.add(changeOverhead + int64(len(c.Key)+c.PrevSize+2*c.NewSize)); err != nil {
					return nil, err
				}
			}
			if visible[record.Revision] == 0 {
				head := record
				head.Changes, head.Partial = nil, false
				p.Records = append(p.Records, head)
			}
			changes = append(changes, record.Changes...)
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

// revert plans the undo of the changes of one key, which are sorted from new to old.
func (p *Plan) revert(ctx context.Context, changes []kv.KeyChange, current *kv.KeyValue) error {
	oldest := &changes[len(changes)-1]
	// The values decide, not the revisions, because an earlier undo has given the key a new revision.
	undisturbed, state, known := true, current, true
	for i := range changes {
		c := &changes[i]
		undisturbed = undisturbed && (modRevision(state) == modRevision(c.New) || known && c.Omitted == 0 && equal(state, c.New))
		state, known = c.Prev, c.Omitted == 0
		p.rewritten = p.rewritten || !known || !equal(c.Prev, c.New)
	}
	switch {
	case oldest.Prev != nil && oldest.Omitted != 0:
		if ended, err := p.ended(ctx, oldest.Prev); err != nil || ended != "" {
			p.skip(oldest.Key, ended)
			return err
		}
		p.skip(oldest.Key, skipReasons[oldest.Omitted])
	case equal(current, oldest.Prev):
	case !undisturbed && isTemporary(current) && isTemporary(oldest.Prev) && !p.Request.Force: // its client has written it again
		p.skip(oldest.Key, Temporary)
	case !undisturbed && !p.Request.Force:
		p.skip(oldest.Key, Changed)
	default:
		return p.add(ctx, Change{oldest.Key, current, oldest.Prev})
	}
	return nil
}
