package mvcc

import (
	"sync/atomic"
	"unsafe"

	"github.com/concord-kv/concord/kv"
)

// entryIsList is set in each entry of a revisionIndex that refers to a list of versions.
const entryIsList = 1 << 63

// revisionIndex finds the key versions that a revision has written. It is a paged array with one
// entry per retained revision, oldest first. An entry points to a single version or to a list of
// versions. The entry is 0 if the revision has no versions in memory.
type revisionIndex struct {
	mem       *arena
	directory atomic.Pointer[indexPages]
}

// indexPages lists the memory pages that hold the entries of a revisionIndex. The writer publishes
// a new list every 2^18 revisions, and readers load the list atomically.
type indexPages struct {
	first uint64 // pages[0] starts at revision first << offBits
	pages []ref
}

func (x *revisionIndex) init(mem *arena) {
	x.mem = mem
	x.directory.Store(&indexPages{})
}

func (x *revisionIndex) slot(rev kv.Revision) *uint64 {
	d := x.directory.Load()
	i := uint64(rev)>>offBits - d.first
	if i >= uint64(len(d.pages)) || d.pages[i] == 0 {
		return nil
	}
	return (*uint64)(x.mem.at(d.pages[i] + ref(rev)&offMask))
}

// get returns the entry of a revision.
func (x *revisionIndex) get(rev kv.Revision) uint64 {
	if p := x.slot(rev); p != nil {
		return atomic.LoadUint64(p)
	}
	return 0
}

func (x *revisionIndex) set(rev kv.Revision, entry uint64) {
	p := x.slot(rev)
	if p == nil {
		x.grow(rev)
		p = x.slot(rev)
	}
	atomic.StoreUint64(p, entry)
}

func (x *revisionIndex) grow(rev kv.Revision) {
	d := x.directory.Load()
	n := uint64(rev) >> offBits
	next := &indexPages{first: d.first, pages: append([]ref(nil), d.pages...)}
	if len(next.pages) == 0 {
		next.first = n
	}
	for ; n < next.first; next.first-- {
		next.pages = append([]ref{0}, next.pages...)
	}
	for n-next.first >= uint64(len(next.pages)) {
		next.pages = append(next.pages, 0)
	}
	slot := x.mem.newPage(pageIndex, pageSize)
	next.pages[n-next.first] = ref(slot) << offBits
	x.directory.Store(next)
}

// dropBelow removes the index pages that contain only revisions below rev. Their
// memory is freed when no reader can access it.
func (x *revisionIndex) dropBelow(s *Store, rev kv.Revision) {
	d := x.directory.Load()
	n := uint64(rev)>>offBits - d.first
	if uint64(rev)>>offBits <= d.first || len(d.pages) == 0 {
		return
	}
	n = min(n, uint64(len(d.pages)))
	x.directory.Store(&indexPages{first: d.first + n, pages: d.pages[n:]})
	for _, r := range d.pages[:n] {
		if r != 0 {
			s.mem.info(r.slot()).retired = true
			s.retire(retired{kind: retiredPage, ref: r, size: pageSize})
		}
	}
}

// entryRefs decodes an entry of the revisionIndex. Each entry refers to the key versions that one
// revision has written. A single reference is returned in buf, to avoid an allocation.
func (s *Store) entryRefs(entry uint64, buf *[1]uint64) []uint64 {
	switch {
	case entry == 0:
		return nil
	case entry&entryIsList == 0:
		buf[0] = entry
		return buf[:]
	}
	w := s.mem.words(ref(entry & refMask))
	return unsafe.Slice((*uint64)(unsafe.Add(unsafe.Pointer(w), 32)), w[3])
}

// writeList stores refs, the list of key versions written at revision rev. It returns a reference
// to the stored list, encoded as an entry for the revisionIndex.
func (s *Store) writeList(refs []ref, rev kv.Revision) uint64 {
	size := 32 + 8*int64(len(refs))
	var r ref
	var p unsafe.Pointer
	if size >= largeRecord {
		r, p = s.mem.allocLarge(size, int64(rev))
	} else {
		r, p = s.versions.alloc(size)
		s.versions.maxRev = max(s.versions.maxRev, int64(rev))
	}
	w := (*[4]uint64)(p)
	w[0] = flagList
	w[1] = 0
	w[2] = uint64(rev)
	w[3] = uint64(len(refs))
	dst := unsafe.Slice((*uint64)(unsafe.Add(p, 32)), len(refs))
	for i, v := range refs {
		dst[i] = uint64(v)
	}
	return uint64(r) | entryIsList
}
