package mvcc

import (
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Changes calls yield for each change of the selected keys, until yield returns false.
// from is the first revision and to is the last one. Changes are ordered by revision,
// and within a revision by the order of the transaction. If to is 0 or above the view's
// revision, the view's revision is the limit. If w.PrevKV is set, Event.Prev contains
// the key at the previous revision, provided that it existed and is still readable.
// Events are copies. If limit is not nil, it decides which changes are copied.
//
// For a single key, the cost depends only on the number of its own changes since from.
// For a range, it depends on the number of all changes between from and to. A watcher
// should therefore read only the revisions that [Watcher.TakeRevisions] returns.
//
// The error is a [kv.CompactedError] if from is below CompactRevision, or
// [kv.ErrClosed].
func (v View) Changes(from, to kv.Revision, w *kv.WatchRequest, limit ChangeLimit, yield func(kv.Revision, kv.Event) bool) error {
	return v.changes(from, to, w, func(_ ref, k keyRecord, c version) bool {
		if skip, more := v.checkLimit(limit, k, c, w.PrevKV); skip {
			return more
		}
		return yield(c.mod(), v.event(k, c, w.PrevKV))
	})
}

// ChangeLimit decides whether a key change is included in a result. Its arguments are the change's
// revision and the size of its keys and values. Return skip=true to omit the change. Also return
// more=false to omit all later changes.
type ChangeLimit func(rev kv.Revision, bytes int) (skip, more bool)

func (v View) checkLimit(limit ChangeLimit, k keyRecord, c version, prev bool) (skip, more bool) {
	if limit == nil {
		return false, true
	}
	size := len(k.bytes()) + len(c.fields().value)
	if prev {
		if p, ok := v.previous(c); ok {
			size += len(k.bytes()) + len(p.fields().value)
		}
	}
	return limit(c.mod(), size)
}

// SharedChanges is like Changes, but does not copy each event for each caller. Several callers can
// receive the same event.
func (v View) SharedChanges(from, to kv.Revision, w *kv.WatchRequest, limit ChangeLimit, yield func(*kv.SharedEvent) bool) error {
	return v.changes(from, to, w, func(r ref, k keyRecord, c version) bool {
		if skip, more := v.checkLimit(limit, k, c, w.PrevKV); skip {
			return more
		}
		prev := w.PrevKV && c.mod() > v.compacted
		return yield(v.store.shared.get(r, k, c, prev, func() kv.Event { return v.event(k, c, prev) }))
	})
}

func (v View) changes(from, to kv.Revision, w *kv.WatchRequest, yield func(ref, keyRecord, version) bool) error {
	switch {
	case !v.open:
		return kv.ErrClosed
	case from < v.compacted:
		return &kv.CompactedError{Compacted: v.compacted}
	}
	if to == 0 || to > v.rev {
		to = v.rev
	}
	from = max(from, 1)
	s := v.store
	if len(w.End) == 0 && !s.hasAtMostOneChange(from, to) {
		v.keyChanges(from, to, w, yield)
		return nil
	}
	var buf [1]uint64
	for rev := from; rev <= to; rev++ {
		for _, r := range s.entryRefs(s.index.get(rev), &buf) {
			c := s.version(ref(r))
			k := s.key(c.key())
			if kv.InRange(k.bytes(), w.Key, w.End) && matchesFilter(w, c) && !yield(ref(r), k, c) {
				return nil
			}
		}
	}
	return nil
}

// hasAtMostOneChange reports whether from and to are the same revision, and this revision contains
// at most one change of a key.
func (s *Store) hasAtMostOneChange(from, to kv.Revision) bool {
	return from == to && s.index.get(from)&entryIsList == 0
}

func matchesFilter(w *kv.WatchRequest, c version) bool {
	if c.tombstone() {
		return !w.NoDelete
	}
	return !w.NoPut
}

// keyChanges is [View.changes] for a watch of a single key. It yields the key's matching versions
// in the revisions [from, to], oldest first.
func (v View) keyChanges(from, to kv.Revision, w *kv.WatchRequest, yield func(ref, keyRecord, version) bool) {
	s := v.store
	r := s.hash.find(s.hash.sum(w.Key), w.Key)
	if r == 0 {
		return
	}
	k := s.key(r)
	var refs []ref
	for r := k.newest(); r != 0; {
		c := s.version(r)
		mod := c.mod()
		if mod < from {
			break
		}
		if mod <= to && matchesFilter(w, c) {
			refs = append(refs, r)
		}
		r = c.prev()
	}
	for _, r := range slices.Backward(refs) {
		if !yield(r, k, s.version(r)) {
			return
		}
	}
}

// event returns a copy of change c of key k.
func (v View) event(k keyRecord, c version, prev bool) (ev kv.Event) {
	rec := newRecord(k, c)
	if c.tombstone() {
		ev.Type = kv.DeleteEvent
		ev.KV = kv.KeyValue{Key: append([]byte(nil), rec.Key...), ModRevision: rec.ModRevision}
	} else {
		ev.KV = rec.Clone()
	}
	if !prev {
		return ev
	}
	if p, ok := v.previous(c); ok {
		old := newRecord(k, p).Clone()
		ev.Prev = &old
	}
	return ev
}

// previous returns the version that a key had just before the given change. ok is false if the key
// did not exist then, or if that revision is compacted.
func (v View) previous(c version) (p version, ok bool) {
	// Never return a compacted version. Other members may already have freed it, and all members
	// must give the same answer.
	if c.mod() <= v.compacted {
		return p, false
	}
	for r := c.prev(); r != 0; r = p.prev() {
		p = v.store.version(r)
		if p.mod() != c.mod() { // a transaction can change a key several times
			return p, !p.tombstone()
		}
	}
	return p, false
}
