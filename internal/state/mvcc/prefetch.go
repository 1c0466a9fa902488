package mvcc

import (
	"sync/atomic"

	"github.com/concord-kv/concord/kv"
)

// PrefetchBatch is the maximum number of keys per call of [Store.Prefetch]. More would not help: a
// CPU overlaps only about a dozen cache misses, and later keys would evict earlier ones.
const PrefetchBatch = 32

// Prefetch loads the data that the writer needs to look up the keys into the processor
// cache. It uses at most [PrefetchBatch] keys and changes nothing. Only the writer may
// call it.
//
// A lookup causes three consecutive cache misses: hash slot, key record and newest
// version. Prefetch does each step for all keys before the next step, so that the cache
// misses overlap. Source: Chen, Ailamaki, Gibbons, Mowry, "Improving hash join
// performance through prefetching", 2004 (group prefetching).
func (s *Store) Prefetch(keys [][]byte) {
	var sums [PrefetchBatch]uint64
	var refs [PrefetchBatch]ref
	n := min(len(keys), PrefetchBatch)
	t := s.hash.tables.Load().current
	for i, key := range keys[:n] {
		sums[i] = s.hash.sum(key)
		refs[i] = ref(atomic.LoadUint64(t.slot(t.firstSlot(uint32(sums[i] >> 32)))))
	}
	for i := range n {
		refs[i] = s.hash.findByTag(t, sums[i], uint64(refs[i]))
	}
	for i, r := range refs[:n] {
		if r != 0 {
			refs[i] = s.key(r).newest()
		}
	}
	sum := kv.Revision(0)
	for _, r := range refs[:n] {
		if r != 0 {
			sum += s.version(r).mod()
		}
	}
	s.hash.prefetched = sum
}

// findByTag returns the first record whose tag matches the key hash sum, or 0. A tag is only the
// low 24 bits of a hash, so the record may belong to a different key.
func (h *hashIndex) findByTag(t table, sum, first uint64) ref {
	tag := sum & (1<<24 - 1)
	for i, x := t.firstSlot(uint32(sum>>32)), first; x != 0; x = atomic.LoadUint64(t.slot(i)) {
		if x>>tagShift == tag && x > slotDeleted {
			return ref(x & refMask)
		}
		i = t.nextSlot(i)
	}
	return 0
}
