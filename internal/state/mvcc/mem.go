package mvcc

import (
	"sync"
	"sync/atomic"
	"unsafe"
)

const (
	// pageSize is the unit in which memory is allocated from the system and returned to
	// it. It is the size of a huge page on x86-64, and on arm64 with 4 KiB pages.
	pageSize = 1 << pageShift
	// pageShift is log2 of the memory page size, 2 MiB. The size follows from the 40-bit address of
	// a record; see [ref]. 22 bits select the page. The other 18 bits count units of 8 bytes, and
	// 2^18 * 8 bytes is 2 MiB.
	pageShift = 21
	unitShift = 3
	offBits   = pageShift - unitShift
	offMask   = 1<<offBits - 1
	slotBits  = 22
	maxSlots  = 1 << slotBits
	refMask   = 1<<(slotBits+offBits) - 1
	// A record with at least largeRecord bytes gets its own page, which largeMemory allocates.
	// Smaller records share pages. With this limit, at most an eighth of a shared page remains
	// unused.
	largeRecord = 256 << 10
	// hugePageThreshold is the number of memory pages above which the store uses the kernel's huge
	// pages. In a smaller store, huge pages would waste memory.
	//
	// Allocating a huge page directly would block the writer for milliseconds. So the store first
	// fills ordinary memory, and then lets the kernel convert it in the background.
	hugePageThreshold = 16
	// The store keeps some freed pages mapped for reuse, to avoid page faults under a steady load.
	// It keeps at most minSparePages + (number of mapped pages / spareShare) of them.
	minSparePages = 2
	spareShare    = 32
	// populateBytes is the amount of memory that is pre-faulted with one system call; see
	// [populate]. Pre-faulting takes a third less time than one page fault per page.
	populateBytes = maxSystemPage
	// maxSystemPage is the largest page size of the supported systems. A system call that affects a
	// part of a mapping needs an offset that is a multiple of it.
	maxSystemPage = 64 << 10
)

// ref is a compact pointer to a record or tree node. It consists of the number of a memory page,
// and the offset in that page in units of 8 bytes. Page number 0 is never used, so the ref 0 means
// nil.
type ref uint64

func (r ref) slot() uint32 { return uint32(r >> offBits) }

type pageKind uint8

const (
	pageFree pageKind = iota
	pageVersions
	pageKeys
	pageLeaves
	pageInners
	pageIndex
	pageLarge
	pageKinds
)

// pageInfo contains the allocation state of one memory page. Only the goroutine that writes to the
// store uses it.
type pageInfo struct {
	kind pageKind
	// The state of the page:
	//   - open: new records are allocated from it.
	//   - evacuating: its live records are being moved to other pages.
	//   - retired: it will be freed as soon as no reader can access it.
	open, evacuating, retired bool
	used                      uint32 // allocated bytes, from the start of the page
	live                      int64  // live bytes; for an open page, its bumpAllocator counts the newest ones
	size                      int64  // mapped bytes
	maxRev                    int64  // newest revision in a page of versions
}

const pageInfoSize = int64(unsafe.Sizeof(pageInfo{}))

// arena allocates pages and converts a ref to a memory address. The pages and the table of their
// addresses are mapped outside of the Go heap, so the garbage collector does not scan them.
//
// Readers call only arena.at. This method needs no atomic loads, for two reasons. First, the
// address of a page is written before an atomic store publishes the first reference to the page.
// Second, a slot of the table is reused only when no reader can have a reference to it (see the
// type epochs).
type arena struct {
	table unsafe.Pointer // addresses of the pages, maxSlots entries

	// infos points to an array with one pageInfo per entry of the page table. The array never
	// moves. The goroutines of Store.Load therefore need no lock, as long as each uses only its own
	// pages.
	infos unsafe.Pointer

	mu    sync.Mutex // needed because Load allocates from several goroutines
	slots uint32     // number of slots used so far
	free  []uint32   // slots to reuse
	spare []unsafe.Pointer
	large largeMemory

	tightBytes int64 // see Options
	// mapped is the number of all mapped bytes, including spare pages and hash tables.
	// kindBytes contains the mapped bytes of each page kind.
	mapped    atomic.Int64
	kindBytes [pageKinds]atomic.Int64
}

func newArena() *arena {
	return &arena{table: mapMemory(maxSlots * 8), infos: mapMemory(maxSlots * pageInfoSize), slots: 1}
}

func (a *arena) info(slot uint32) *pageInfo {
	return (*pageInfo)(unsafe.Add(a.infos, int64(slot)*pageInfoSize))
}

// mapMemory maps memory. It panics if the system has no free memory, because a member that cannot
// store its state must stop. To prevent this panic, the member checks its memory limit before it
// adds a command to the log.
func mapMemory(n int64) unsafe.Pointer {
	p, err := tryMapMemory(n)
	if err != nil {
		panic(err)
	}
	return p
}

// at returns the address of a record. It is called more often than any other function of this
// package.
func (a *arena) at(r ref) unsafe.Pointer {
	base := *(*unsafe.Pointer)(unsafe.Add(a.table, uintptr(r>>offBits)<<3))
	return unsafe.Add(base, uintptr(r&offMask)<<unitShift)
}

func (a *arena) words(r ref) *[4]uint64 { return (*[4]uint64)(a.at(r)) }

func (a *arena) newPage(kind pageKind, size int64) uint32 {
	a.mu.Lock()
	defer a.mu.Unlock()
	var base unsafe.Pointer
	switch n := len(a.spare); {
	case kind == pageLarge:
		base = a.large.alloc(size)
	case n > 0 && kind != pageIndex: // index pages must contain zeros
		base = a.spare[n-1]
		a.spare = a.spare[:n-1]
		a.mapped.Add(-pageSize)
	default:
		base = mapAligned(size, pageSize)
	}
	var slot uint32
	if n := len(a.free); n > 0 {
		slot = a.free[n-1]
		a.free = a.free[:n-1]
	} else {
		if a.slots == maxSlots {
			panic("mvcc: all 4 Mi page slots are in use")
		}
		slot = a.slots
		a.slots++
	}
	*(*unsafe.Pointer)(unsafe.Add(a.table, uintptr(slot)<<3)) = base
	*a.info(slot) = pageInfo{kind: kind, size: size}
	a.mapped.Add(size)
	a.kindBytes[kind].Add(size)
	return slot
}

func (a *arena) isTight() bool { return a.tightBytes > 0 && a.mapped.Load() > a.tightBytes }

// pageFull asks the kernel to use huge pages for the memory of a full arena page.
func (a *arena) pageFull(slot uint32) {
	if slot > hugePageThreshold {
		adviseHuge(a.at(ref(slot)<<offBits), pageSize)
	}
}

// freePage frees a page. No reader may have a reference to it.
func (a *arena) freePage(slot uint32) {
	p := a.info(slot)
	base := a.at(ref(slot) << offBits)
	a.kindBytes[p.kind].Add(-p.size)
	spares := int64(minSparePages)
	if !a.isTight() {
		spares += a.mapped.Load() / (spareShare * pageSize)
	}
	if p.kind != pageLarge && int64(len(a.spare)) < spares {
		a.spare = append(a.spare, base) // not zeroed, because all allocated bytes are overwritten
	} else {
		a.unmapPage(p, base)
		a.mapped.Add(-p.size)
	}
	*p = pageInfo{}
	a.free = append(a.free, slot)
}

func (a *arena) unmapPage(p *pageInfo, base unsafe.Pointer) {
	if p.kind == pageLarge {
		a.large.release(base, p.size)
	} else {
		unmapMemory(base, p.size)
	}
}

// close unmaps all memory. No reader may be active.
func (a *arena) close() {
	for slot := range a.slots {
		if p := a.info(slot); p.kind != pageFree {
			a.unmapPage(p, a.at(ref(slot)<<offBits))
		}
	}
	for _, base := range a.spare {
		unmapMemory(base, pageSize)
	}
	unmapMemory(a.table, maxSlots*8)
	unmapMemory(a.infos, maxSlots*pageInfoSize)
	a.spare = nil
	a.table = nil
	a.infos = nil
}

// bumpAllocator allocates records one after another from pages of one kind. It must not be
// used concurrently.
type bumpAllocator struct {
	arena     *arena
	kind      pageKind
	openSlot  uint32
	base      unsafe.Pointer
	used      uint32
	populated uint32 // end of the memory that was faulted in
	live      int64
	maxRev    int64
}

// alloc allocates n bytes and does not clear them. n must be a multiple of 8 and less than
// largeRecord.
func (b *bumpAllocator) alloc(n int64) (ref, unsafe.Pointer) {
	if b.openSlot == 0 || int64(b.used)+n > pageSize {
		b.closePage()
		b.openSlot = b.arena.newPage(b.kind, pageSize)
		b.arena.info(b.openSlot).open = true
		b.base = b.arena.at(ref(b.openSlot) << offBits)
	}
	r := ref(b.openSlot)<<offBits | ref(b.used>>unitShift)
	p := unsafe.Add(b.base, b.used)
	b.used += uint32(n)
	b.live += n
	if b.used > b.populated {
		end := (b.used + populateBytes - 1) / populateBytes * populateBytes
		populate(unsafe.Add(b.base, b.populated), int64(end-b.populated))
		b.populated = end
	}
	return r, p
}

// closePage ends allocation from the current page. Afterwards, compaction may move the records out
// of this page.
func (b *bumpAllocator) closePage() {
	if b.openSlot == 0 {
		return
	}
	p := b.arena.info(b.openSlot)
	p.open = false
	p.used = b.used
	p.live += b.live
	p.maxRev = max(p.maxRev, b.maxRev)
	b.arena.pageFull(b.openSlot)
	*b = bumpAllocator{arena: b.arena, kind: b.kind}
}

func (a *arena) allocLarge(n int64, maxRev int64) (ref, unsafe.Pointer) {
	slot := a.newPage(pageLarge, (n+4095)&^4095)
	p := a.info(slot)
	p.live = n
	p.maxRev = maxRev
	r := ref(slot) << offBits
	return r, a.at(r)
}
