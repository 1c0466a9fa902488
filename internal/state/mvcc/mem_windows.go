package mvcc

import (
	"fmt"
	"unsafe"

	"golang.org/x/sys/windows"
)

func tryMapMemory(n int64) (unsafe.Pointer, error) {
	p, err := windows.VirtualAlloc(0, uintptr(n), windows.MEM_RESERVE|windows.MEM_COMMIT, windows.PAGE_READWRITE)
	if err != nil {
		return nil, fmt.Errorf("allocate %d bytes of memory: %w", n, err)
	}
	return *(*unsafe.Pointer)(unsafe.Pointer(&p)), nil // the address is not in the Go heap
}

// mapAligned is the same as mapMemory on Windows. Alignment matters only for huge pages, which are
// used only on Linux.
func mapAligned(n, _ int64) unsafe.Pointer { return mapMemory(n) }

func unmapMemory(p unsafe.Pointer, n int64) {
	if err := windows.VirtualFree(uintptr(p), 0, windows.MEM_RELEASE); err != nil {
		panic(fmt.Errorf("cannot free %d bytes of memory: %w", n, err))
	}
}
