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

// mapAligned maps n bytes at an address that is divisible by n. n must be a power of two.
func mapAligned(n int64) unsafe.Pointer {
	// Try a plain mmap first. Its address is usually a multiple of n already, because the kernel
	// places it directly below the previous mapping, which was aligned too.
	p := mapMemory(n)
	if int64(uintptr(p))%n == 0 {
		return p
	}
	unmapMemory(p, n)
	p = mapMemory(2 * n)
	head := (n - int64(uintptr(p))%n) % n
	if head > 0 {
		unmapMemory(p, head)
	}
	unmapMemory(unsafe.Add(p, head+n), n-head)
	return unsafe.Add(p, head)
}

func unmapMemory(p unsafe.Pointer, n int64) {
	if err := unix.MunmapPtr(p, uintptr(n)); err != nil {
		panic(fmt.Errorf("cannot release %d bytes of memory: %w", n, err))
	}
}
