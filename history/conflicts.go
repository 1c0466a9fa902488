package history

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// keyEvent is a change of one key, together with its revision and who made it.
type keyEvent struct {
	kv.KeyChange
	revision kv.Revision
	author   *kv.Author
	// prevFromMemory is true if Prev was read from the in-memory MVCC store, because the history
	// record lacks the key's previous value.
	prevFromMemory bool
}

// keyUndo contains the history of one key for an undo: the changes to revert, and the other changes
// since then.
type keyUndo struct {
	// These lists hold changes of the key, newest first:
	//   - selected: the changes that the undo reverts
	//   - others: all other changes since the oldest selected one
	selected, others []keyEvent
	current          *kv.KeyValue
}

func (k *keyUndo) oldest() *keyEvent { return &k.selected[len(k.selected)-1] }

// needsRecords reports whether the undo must search the history for later changes of the key. The
// key's current state can hide such changes. For example, a client may have written the same value
// again, or created and deleted the key.
func (k *keyUndo) needsRecords() (needed bool) {
	if newest := &k.selected[0]; newest.Omitted == 0 && !equal(newest.New, k.current) {
		return false
	}
	after := k.current
	for _, e := range k.selected {
		needed, after = needed || after == nil || after.ModRevision != e.revision, e.Prev
	}
	return needed
}

// keyState is a state of a key from a revision on.
type keyState struct {
	*keyEvent
	// origin is the change that originally wrote this value. If an undo has restored the value,
	// origin is not the undo but the earlier change.
	origin *keyEvent
}

// conflict checks whether reverting the key would overwrite an unrelated write. It returns
// [Changed] if so, "" if not, and [Unverified] if the history is too incomplete to tell.
func (k *keyUndo) conflict(gaps []kv.HistoryGap, base kv.Revision) Reason {
	events := append(slices.Concat(k.selected, k.others), keyEvent{KeyChange: kv.KeyChange{Prev: k.current}, revision: base + 1})
	slices.SortStableFunc(events, func(a, b keyEvent) int { return cmp.Compare(a.revision, b.revision) })
	expected, rest := &events[0], k.selected[:len(k.selected)-1]
	states := []keyState{{expected, expected}}
	for i := 1; i < len(events); i++ {
		e, before := &events[i], states[i-1]
		isSelected := len(rest) > 0 && rest[len(rest)-1].revision == e.revision
		switch {
		case modRevision(e.Prev) != modRevision(before.New), (isSelected || e.author == nil) && before.origin != expected:
			return Changed
		case e.Prev == nil && hasGap(gaps, kv.SeriesMain, before.revision+1, e.revision-1):
			return Unverified
		case isSelected:
			expected, rest, states = e, rest[:len(rest)-1], append(states, keyState{e, e})
		case e.author != nil:
			states = append(states, keyState{e, originOf(e, states)})
		}
	}
	return ""
}

// hasGap reports whether a gap of the series overlaps the revisions [from, to]. Such a gap can hide
// that a key was created or deleted.
func hasGap(gaps []kv.HistoryGap, series kv.Series, from, to kv.Revision) bool {
	return slices.ContainsFunc(gaps, func(g kv.HistoryGap) bool { return g.Series == series && max(from, g.From) <= min(to, g.To) })
}

// originOf returns the write that first introduced the event's value. Pass the key's earlier
// states, oldest first.
func originOf(e *keyEvent, states []keyState) *keyEvent {
	restores := func(s keyState) bool {
		return (e.New == nil || e.Omitted == 0 && s.Omitted == 0) && equal(e.New, s.New)
	}
	// If e was written by an undo, find the earlier state of the key that the undo restored.
	if target := max(e.author.Restores, e.author.Reverts-1); target > 0 {
		for _, s := range slices.Backward(states) {
			if s.revision <= target && restores(s) {
				return s.origin
			}
		}
	} else if s := states[len(states)-1]; restores(s) && repeats(e.author, s.origin.author) {
		return s.origin
	}
	return e
}

// repeats reports whether the later of two identical writes looks like a retry by the same client.
func repeats(later, first *kv.Author) bool {
	return later.User == first.User && later.Name == first.Name && !isAnonymous(later) &&
		(later.Message == "" || later.Message == first.Message)
}

// indexedKeys is the maximum number of keys whose history is queried key by key. With more keys,
// one range query covers them all.
const indexedKeys = 16

// readOthers loads the writes to the given keys that this undo does not revert. The keys must be
// sorted. It returns the revision ranges that are missing from the history.
func (p *Plan) readOthers(ctx context.Context, keys []*keyUndo) (gaps []kv.HistoryGap, _ error) {
	keys = slices.DeleteFunc(slices.Clone(keys), func(k *keyUndo) bool {
		return p.Request.Force || k.oldest().revision >= p.Request.Base || !k.needsRecords()
	})
	size := len(keys)
	if size <= indexedKeys {
		size = 1
	}
	for part := range slices.Chunk(keys, size) {
		var end []byte
		if size > 1 {
			end = append(bytes.Clone(part[size-1].oldest().Key), 0)
		}
		more, err := p.readOthersIn(ctx, part, part[0].oldest().Key, end)
		if kv.CodeOf(err) == kv.PermissionDenied { // the range also contains keys that the caller may not read
			more, err = p.readOthersIn(ctx, part, nil, nil)
		}
		if err != nil {
			return nil, err
		}
		gaps = addGaps(gaps, more)
	}
	return gaps, nil
}

func (p *Plan) readOthersIn(ctx context.Context, keys []*keyUndo, key, end []byte) (gaps []kv.HistoryGap, _ error) {
	r := &p.Request
	q := kv.HistoryQuery{Key: key, End: end, Series: keySeries, MinRevision: r.Revisions[0] + 1, MaxRevision: r.Base, Limit: 1000}
	for page, err := range Pages(ctx, p.store, q) {
		if err != nil {
			return nil, err
		}
		gaps = addGaps(gaps, page.Gaps)
		for _, record := range page.Records {
			_, selected := slices.BinarySearch(r.Revisions, record.Revision)
			author := record.Author
			for _, c := range record.Changes {
				i, ok := slices.BinarySearchFunc(keys, c.Key, func(k *keyUndo, key []byte) int { return bytes.Compare(k.oldest().Key, key) })
				if !ok || selected || record.Revision < keys[i].oldest().revision {
					continue
				}
				keys[i].others = append(keys[i].others, keyEvent{KeyChange: c, revision: record.Revision, author: &author})
				if err := p.memory.add(changeOverhead + int64(len(c.Key)+c.PrevSize+c.NewSize)); err != nil {
					return nil, err
				}
			}
		}
	}
	return gaps, nil
}
