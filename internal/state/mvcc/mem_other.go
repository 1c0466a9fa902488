//go:build !linux

package mvcc

import "unsafe"

const mapNoReserve = 0

func adviseHuge(unsafe.Pointer, int64) {}

func populate(unsafe.Pointer, int64) {}

// largeMemory creates a separate memory mapping for each large record. Linux limits the number of
// mappings, so this implementation is only for other systems.
type largeMemory struct{}

func (*largeMemory) alloc(n int64) unsafe.Pointer      { return mapMemory(n) }
func (*largeMemory) release(p unsafe.Pointer, n int64) { unmapMemory(p, n) }
