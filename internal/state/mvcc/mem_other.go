//go:build !linux

package mvcc

import "unsafe"

const mapNoReserve = 0

func adviseHuge(unsafe.Pointer, int64) {}

func populate(unsafe.Pointer, int64) {}

// largeMemory creates a separate memory mapping for each large record. Unlike Linux, the systems
// that use this file do not limit the number of mappings.
type largeMemory struct{}

func (*largeMemory) alloc(n int64) unsafe.Pointer      { return mapMemory(n) }
func (*largeMemory) release(p unsafe.Pointer, n int64) { unmapMemory(p, n) }
