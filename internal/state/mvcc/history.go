package mvcc

import (
	"cmp"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// History calls yield for the complete readable history. to is the last revision; 0
// means the view's revision. Changes are ordered by revision. sub is the position of
// the change within its revision.
//
// First it yields the keys that existed at CompactRevision and were last changed before
// it. Within one revision, these are in key order, because the state does not retain
// their order in the transaction. Then it yields all changes from CompactRevision on,
// in the order of their transaction.
//
// Events refer to memory of the store: they must not be changed, or used after yield
// returns. History allocates eight bytes per key that was last changed before
// CompactRevision.
//
// The error is a [kv.CompactedError] if to is below CompactRevision,
// [kv.ErrFutureRevision] if it is above the view's revision, or [kv.ErrClosed].
func (v View) History(to kv.Revision, yield func(sub int64, ev kv.Event) bool) error {
	if to == 0 {
		to = v.rev
	}
	switch {
	case !v.open:
		return kv.ErrClosed
	case to < v.compacted:
		return &kv.CompactedError{Compacted: v.compacted}
	case to > v.rev:
		return kv.ErrFutureRevision
	}
	if !v.baseVersions(yield) {
		return nil
	}
	s := v.store
	var buf [1]uint64
	for rev := max(v.compacted, 1); rev <= to; rev++ {
		for i, r := range s.entryRefs(s.index.get(rev), &buf) {
			c := s.version(ref(r))
			if !yield(int64(i), sharedEvent(s.key(c.key()), c)) {
				return nil
			}
		}
	}
	return nil
}

// baseVersions yields the key versions that were written before the compacted revision, and were
// still current at that revision.
func (v View) baseVersions(yield func(sub int64, ev kv.Event) bool) bool {
	if v.compacted == 0 {
		return true
	}
	s := v.store
	var refs []ref
	s.scan([]byte{0}, []byte{0}, v.compacted, func(found []keyVersion) bool {
		for _, f := range found {
			if s.version(f.version).mod() < v.compacted {
				refs = append(refs, f.version)
			}
		}
		return true
	})
	slices.SortStableFunc(refs, func(a, b ref) int { return cmp.Compare(s.version(a).mod(), s.version(b).mod()) })
	var last kv.Revision
	var sub int64
	for _, r := range refs {
		c := s.version(r)
		sub++
		if c.mod() != last {
			last = c.mod()
			sub = 0
		}
		if !yield(sub, sharedEvent(s.key(c.key()), c)) {
			return false
		}
	}
	return true
}

func sharedEvent(k keyRecord, c version) (ev kv.Event) {
	rec := newRecord(k, c)
	if c.tombstone() {
		return kv.Event{Type: kv.DeleteEvent, KV: kv.KeyValue{Key: rec.Key, ModRevision: rec.ModRevision}}
	}
	return kv.Event{KV: rec.KeyValue}
}
