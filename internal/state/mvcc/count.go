package mvcc

import (
	"bytes"
	"sync/atomic"

	"github.com/concord-kv/concord/kv"
)

// Each inner node of the tree contains the number of live keys below each child. A key is live if
// its newest version is not a tombstone. The time to count the keys in a range therefore depends
// only on the height of the tree.
//
// The writer changes the numbers one after the other, so keyCount is odd during each transaction
// that creates or deletes keys. A reader that finds the same even keyCount before and after its
// search has a correct number. Source: Lameter, "Effective synchronization on Linux/NUMA systems",
// 2005 (sequence locks).

// beginCount tells concurrent readers that the key counts are about to change. As in a seqlock, an
// odd value of Store.keyCount means "update in progress". Call it before a transaction creates or
// deletes a key.
func (t *Tx) beginCount() {
	if !t.counting {
		t.counting = true
		t.s.keyCount.Add(1)
	}
}

// endCount tells readers that the key counts are consistent again. It does so by making the
// sequence number Store.keyCount even, as in a seqlock. Call it after the transaction has become
// visible.
func (t *Tx) endCount() {
	if t.counting {
		t.counting = false
		t.s.keyCount.Add(1)
	}
}

// addLive adds n, which is 1 or -1, to the count of live keys in each inner node on the path from
// the root to the given key.
func (t *tree) addLive(key []byte, n int32) {
	r, height := t.rootAndHeight()
	for range height {
		node := t.inner(r)
		i := t.childIndex(node, key)
		atomic.AddUint32(&node.live[i], uint32(n))
		r = node.child(i)
	}
}

// countLive returns how many of the key records in items are live (not deleted). It ignores the
// record given in the argument skip.
func (t *tree) countLive(items []uint64, skip ref) (n uint32) {
	for _, r := range items {
		if ref(r) != skip && t.isLive(ref(r)) {
			n++
		}
	}
	return n
}

func (t *tree) isLive(key ref) bool {
	newest := t.store.key(key).newest()
	return newest != 0 && !t.store.version(newest).tombstone()
}

// liveBefore returns the number of live keys before key, or of all live keys if key is empty.
func (t *tree) liveBefore(key []byte) (n int64) {
	r, height := t.rootAndHeight()
	for range height {
		node := t.inner(r)
		i := node.count() - 1
		if len(key) > 0 {
			i = t.childIndex(node, key)
		}
		for j := range i {
			n += int64(atomic.LoadUint32(&node.live[j]))
		}
		r = node.child(i)
	}
	l := t.leaf(r)
	perm := atomic.LoadUint64(&l.perm)
	end := permCount(perm)
	if len(key) > 0 {
		end, _ = t.search(l, perm, key)
	}
	for i := range end {
		if t.isLive(ref(atomic.LoadUint64(&l.refs[permAt(perm, i)]))) {
			n++
		}
	}
	return n
}

const (
	// countAttempts is how often Store.count tries to get a consistent result while concurrent
	// transactions create or delete keys.
	countAttempts = 64
	// Store.count gets a past number of keys by correcting the current number for later creations
	// and deletions. maxCountCorrection is the most revisions that it corrects for; beyond that, it
	// scans the keys.
	maxCountCorrection = 1024
)

// count returns the number of keys in [key, end) at revision rev. ok is false if concurrent writes
// prevented a consistent result; the caller must then scan the range. The caller must be the writer
// or have called epochs.pin.
func (s *Store) count(key, end []byte, rev kv.Revision) (n int64, ok bool) {
	last := end
	if kv.FromKey(end) {
		last = nil
	}
	for range countAttempts {
		before := s.keyCount.Load()
		if before%2 != 0 {
			continue
		}
		current := s.Revision()
		if current-rev > maxCountCorrection {
			return s.countOld(key, end, rev), true
		}
		n = max(s.tree.liveBefore(last)-s.liveBeforeFirst(key), 0) // negative if end is before key
		if s.keyCount.Load() == before {
			// n is the current count. Correct it for the keys that were created or deleted after
			// rev.
			return n - s.createdAfter(rev, current, key, end), true
		}
	}
	return 0, false
}

// oldCount caches the number of keys in [key, end) at an old revision. The number never changes.
type oldCount struct {
	key, end []byte
	rev      kv.Revision
	n        int64
}

// contains reports whether the cached count can be reused to count the keys in [key, end) at
// revision rev. The receiver can be nil.
func (c *oldCount) contains(key, end []byte, rev kv.Revision) bool {
	if c == nil || c.rev != rev {
		return false
	}
	return bytes.Equal(c.end, end) && kv.InRange(key, c.key, end)
}

// oldCounts caches the number of keys in ranges at past revisions; see [Store.countOld]. The array
// is indexed by a hash of (range end, revision).
type oldCounts [64]atomic.Pointer[oldCount]

// maxOldCountBytes is the maximum of len(key)+len(end) for a range that countOld caches.
const maxOldCountBytes = 4 << 10

// countOld counts the keys of a range at an old revision. It caches the result to speed up
// paginated reads.
func (s *Store) countOld(key, end []byte, rev kv.Revision) (n int64) {
	visit := func(key, end []byte) (n int64) {
		s.scan(key, end, rev, func(found []keyVersion) bool {
			n += int64(len(found))
			return true
		})
		return n
	}
	slot := &s.oldCounts[(s.hash.sum(end)+uint64(rev))%uint64(len(s.oldCounts))]
	switch last := slot.Load(); {
	case !last.contains(key, end, rev):
		n = visit(key, end)
	case bytes.Equal(key, last.key):
		return last.n
	case kv.FromKey(key): // as the end of a range, this key would mean all keys
		n = visit(key, end)
	default:
		// The cached count last.n is for a range with the same end but an earlier start. Subtract
		// the keys between the two start keys.
		n = last.n - visit(last.key, key)
	}
	if len(key)+len(end) <= maxOldCountBytes {
		slot.Store(&oldCount{key: bytes.Clone(key), end: bytes.Clone(end), rev: rev, n: n})
	}
	return n
}

func (s *Store) liveBeforeFirst(key []byte) int64 {
	if len(key) == 0 {
		return 0
	}
	return s.tree.liveBefore(key)
}

// createdAfter returns the number of created keys minus the number of deleted keys, in the key
// range [key, end) and the revisions (from, to].
func (s *Store) createdAfter(from, to kv.Revision, key, end []byte) (n int64) {
	var buf [1]uint64
	for rev := from + 1; rev <= to; rev++ {
		for _, r := range s.entryRefs(s.index.get(rev), &buf) {
			v := s.version(ref(r))
			prev := v.prev()
			existed := prev != 0 && !s.version(prev).tombstone()
			exists := !v.tombstone()
			if existed == exists || !kv.InRange(s.key(v.key()).bytes(), key, end) {
				continue
			}
			if exists {
				n++
			} else {
				n--
			}
		}
	}
	return n
}
