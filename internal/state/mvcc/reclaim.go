package mvcc

import "unsafe"

type retiredKind uint8

const (
	retiredPage retiredKind = iota
	retiredLeaf
	retiredInner
	retiredTable
)

// retired describes removed data that readers may still access. Its memory can be reused after the
// epoch has advanced twice; see the type epochs.
type retired struct {
	kind  retiredKind
	epoch uint64
	ref   ref // the node, or the start of the page
	base  unsafe.Pointer
	size  int64
}

// retireBatch is the length of the retireList at which Tx.Commit starts to free its items.
const retireBatch = 128

// retireList queues removed data until no reader can access it. Only the writer uses the list.
type retireList struct {
	items []retired
	first int
	pages int64 // bytes of retired pages and hash tables
}

func (s *Store) retire(r retired) {
	r.epoch = s.epochs.current.Load()
	l := &s.retired
	if r.kind == retiredPage || r.kind == retiredTable {
		l.pages += r.size
	}
	l.items = append(l.items, r)
}

// reclaim frees the memory of up to n items in s.retired. It frees only items that no reader can
// access any more. It returns true if another call may be able to free more items.
func (s *Store) reclaim(n int) (more bool) {
	l := &s.retired
	for l.first < len(l.items) {
		n--
		if n < 0 {
			return true
		}
		r := &l.items[l.first]
		for s.epochs.current.Load() < r.epoch+2 {
			if !s.epochs.advance() {
				l.compact()
				return false
			}
		}
		l.first++
		switch r.kind {
		case retiredPage:
			l.pages -= r.size
			s.mem.freePage(r.ref.slot())
		case retiredLeaf:
			s.tree.leaves.release(r.ref)
		case retiredInner:
			s.tree.inners.release(r.ref)
		case retiredTable:
			l.pages -= r.size
			unmapMemory(r.base, r.size)
			s.mem.mapped.Add(-r.size)
		}
	}
	l.compact()
	return false
}

func (l *retireList) compact() {
	if l.first == len(l.items) {
		l.items = l.items[:0]
		l.first = 0
		if cap(l.items) > 1<<16 {
			l.items = nil
		}
	} else if l.first > len(l.items)/2 {
		l.items = append(l.items[:0], l.items[l.first:]...)
		l.first = 0
	}
}

// freeBytes subtracts size from the live bytes of the page that contains r. A page without live
// bytes is retired: it is freed when no reader can access it.
func (s *Store) freeBytes(r ref, size int64) {
	p := s.mem.info(r.slot())
	p.live -= size
	if p.kind != pageLarge {
		s.compact.dead += size
	}
	s.retireIfEmpty(r.slot())
}

func (s *Store) retireIfEmpty(slot uint32) {
	p := s.mem.info(slot)
	if p.live == 0 && !p.open && !p.retired {
		p.retired = true
		if p.kind == pageKeys || p.kind == pageVersions {
			s.compact.dead -= int64(p.used)
		}
		s.retire(retired{kind: retiredPage, ref: ref(slot) << offBits, size: p.size})
	}
}

func (s *Store) freeVersion(r ref) {
	v := s.version(r)
	size := v.size()
	v.setHead(v.head() | flagDead)
	s.freeBytes(r, size)
}

func (s *Store) freeKey(r ref) {
	k := s.key(r)
	k.setNewest(k.newest() | keyDead)
	s.freeBytes(r, k.size())
}

// nodeAllocator allocates tree nodes of one size.
type nodeAllocator struct {
	store       *Store
	kind        pageKind
	size        int64
	free        []ref
	openSlot    uint32 // page with space that was never used
	searchAbove int    // number of free nodes from which on to search for sparse pages
}

// hasSparsePages reports whether unused tree nodes waste enough memory to justify a search for
// pages to free.
func (b *nodeAllocator) hasSparsePages() bool {
	free, all := int64(len(b.free))*b.size, b.store.mem.kindBytes[b.kind].Load()
	if free < pageSize/2 {
		b.searchAbove = 0
	}
	return free > max(pageSize, all/4) && len(b.free) > b.searchAbove
}

// postponeSearch pauses the search for memory pages to free, until another page's worth of tree
// nodes is unused. Call it after a search has found nothing.
func (b *nodeAllocator) postponeSearch() { b.searchAbove = len(b.free) + int(pageSize/b.size) }

func (b *nodeAllocator) alloc() ref {
	for n := len(b.free); n > 0; n = len(b.free) {
		r := b.free[n-1]
		b.free = b.free[:n-1]
		if p := b.store.mem.info(r.slot()); p.kind == b.kind && !p.evacuating && !p.retired {
			p.live += b.size
			return r
		}
	}
	if b.openSlot == 0 || int64(b.store.mem.info(b.openSlot).used)+b.size > pageSize {
		b.closePage()
		b.openSlot = b.store.mem.newPage(b.kind, pageSize)
		b.store.mem.info(b.openSlot).open = true
	}
	p := b.store.mem.info(b.openSlot)
	r := ref(b.openSlot)<<offBits | ref(p.used>>unitShift)
	p.used += uint32(b.size)
	p.live += b.size
	return r
}

func (b *nodeAllocator) closePage() {
	if b.openSlot != 0 {
		b.store.mem.info(b.openSlot).open = false
		b.store.mem.pageFull(b.openSlot)
		b.store.retireIfEmpty(b.openSlot)
		b.openSlot = 0
	}
}

func (b *nodeAllocator) release(r ref) {
	p := b.store.mem.info(r.slot())
	*b.head(r) &^= nodeLive
	p.live -= b.size
	if p.evacuating {
		b.store.retireIfEmpty(r.slot())
		return
	}
	b.free = append(b.free, r)
}

func (b *nodeAllocator) head(r ref) *uint64 {
	if b.kind == pageLeaves {
		return &b.store.tree.leaf(r).head
	}
	return &b.store.tree.inner(r).head
}

// dropFreeNodes removes the tree nodes in one memory page from the free list. They are then not
// allocated again while compaction empties the page.
func (b *nodeAllocator) dropFreeNodes(slot uint32) {
	kept := b.free[:0]
	for _, r := range b.free {
		if r.slot() != slot {
			kept = append(kept, r)
		}
	}
	b.free = kept
}
