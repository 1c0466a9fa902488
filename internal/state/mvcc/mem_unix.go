//go:build unix

package mvcc

import (
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"
)

func tryMapMemory(n int64) (unsafe.Pointer, error) {
	p, err := unix.MmapPtr(-1, 0, nil, uintptr(n), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON|mapNoReserve)
	if err != nil {
		return nil, fmt.Errorf("allocate %d bytes of memory: %w", n, err)
	}
	return p, nil
}

// mapAligned maps n bytes at an address that is divisible by alignment. Both must be multiples of
// maxSystemPage.
func mapAligned(n, alignment int64) unsafe.Pointer {
	return mapAlignedWith(mapMemory, unmapMemory, n, alignment)
}

func mapAlignedWith(mmap func(int64) unsafe.Pointer, munmap func(unsafe.Pointer, int64), n, alignment int64) unsafe.Pointer {
	// The check lets a test on any system find a size that only larger pages would reject.
	if n%maxSystemPage != 0 || alignment%maxSystemPage != 0 {
		panic(fmt.Sprintf("mvcc: cannot align %d bytes to %d with every size of system pages", n, alignment))
	}
	// Try a plain mmap first. Its address is usually aligned already, because the kernel places it
	// directly below the previous mapping, which was aligned too.
	p := mmap(n)
	if int64(uintptr(p))%alignment == 0 {
		return p
	}
	munmap(p, n)
	p = mmap(n + alignment)
	head := (alignment - int64(uintptr(p))%alignment) % alignment
	if head > 0 {
		munmap(p, head)
	}
	munmap(unsafe.Add(p, head+n), alignment-head)
	return unsafe.Add(p, head)
}

func unmapMemory(p unsafe.Pointer, n int64) {
	if err := unix.MunmapPtr(p, uintptr(n)); err != nil {
		panic(fmt.Errorf("cannot release %d bytes of memory: %w", n, err))
	}
}
