package mvcc

import (
	"fmt"
	"math/bits"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// sharedSize is the size and alignment of a memory mapping that several large records share. A
// record larger than sharedSize/8 has its own mapping.
const sharedSize = 64 << 20

// largeMemory allocates memory for large records. Several records share one memory mapping, because
// Linux limits the number of mappings per process (vm.max_map_count, by default 65,530). With one
// mapping per record, this limit would also apply to the number of large values.
type largeMemory struct {
	shared map[uintptr]*sharedMapping // by address
	free   map[int64][]*sharedMapping // mappings with free blocks, by block size
}

// sharedMapping is a region from mmap that several large records share. It is divided into blocks
// of equal size.
type sharedMapping struct {
	base   unsafe.Pointer
	free   []unsafe.Pointer // blocks without a record; they use no physical memory
	blocks int
}

// blockSize rounds n up to the next block size. There are four block sizes per power of two. Each
// is a multiple of maxSystemPage. The unused end of a block is never written, so it uses no
// physical memory.
func blockSize(n int64) int64 {
	step := max(maxSystemPage, int64(1)<<(bits.Len64(uint64(n-1))-3))
	return (n + step - 1) &^ (step - 1)
}

func (l *largeMemory) alloc(n int64) unsafe.Pointer {
	size := blockSize(n)
	if size > sharedSize/8 {
		return mapMemory(n)
	}
	if len(l.free[size]) == 0 {
		l.addMapping(size)
	}
	list := l.free[size]
	m := list[len(list)-1]
	p := m.free[len(m.free)-1]
	m.free = m.free[:len(m.free)-1]
	if len(m.free) == 0 {
		l.free[size] = list[:len(list)-1]
	}
	return p
}

func (l *largeMemory) addMapping(size int64) {
	if l.shared == nil {
		l.shared = map[uintptr]*sharedMapping{}
		l.free = map[int64][]*sharedMapping{}
	}
	m := &sharedMapping{base: mapAligned(sharedSize, sharedSize), blocks: int(sharedSize / size)}
	// Disable huge pages: they would use physical memory for the unused parts of blocks.
	_ = unix.Madvise(unsafe.Slice((*byte)(m.base), sharedSize), unix.MADV_NOHUGEPAGE) // fails if the kernel has no huge pages
	for i := m.blocks - 1; i >= 0; i-- {
		m.free = append(m.free, unsafe.Add(m.base, int64(i)*size))
	}
	l.shared[uintptr(m.base)] = m
	l.free[size] = append(l.free[size], m)
}

// release frees a record of n bytes. No reader may still access the record.
func (l *largeMemory) release(p unsafe.Pointer, n int64) {
	size := blockSize(n)
	if size > sharedSize/8 {
		unmapMemory(p, n)
		return
	}
	m := l.shared[uintptr(p)&^(sharedSize-1)]
	m.free = append(m.free, p)
	switch len(m.free) {
	case m.blocks:
		l.free[size] = slices.DeleteFunc(l.free[size], func(other *sharedMapping) bool { return other == m })
		delete(l.shared, uintptr(m.base))
		unmapMemory(m.base, sharedSize)
		return
	case 1:
		l.free[size] = append(l.free[size], m)
	}
	if err := unix.Madvise(unsafe.Slice((*byte)(p), size), unix.MADV_DONTNEED); err != nil {
		panic(fmt.Errorf("cannot free %d bytes of memory: %w", size, err))
	}
}
