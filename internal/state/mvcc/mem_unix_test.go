//go:build unix

package mvcc

import (
	"testing"
	"unsafe"
)

// systemModel imitates mmap and munmap for any page size. Each mapping begins at the address next.
type systemModel struct {
	t      *testing.T
	page   uintptr
	next   unsafe.Pointer
	mapped map[uintptr]bool // by the address of the page
}

func (m *systemModel) mmap(n int64) unsafe.Pointer {
	for at := uintptr(0); at < uintptr(n); at += m.page {
		m.mapped[uintptr(m.next)+at] = true
	}
	return m.next
}

func (m *systemModel) munmap(p unsafe.Pointer, n int64) {
	for at := uintptr(p); at < uintptr(p)+uintptr(n); at += m.page {
		if !m.mapped[at] {
			m.t.Fatalf("no mapped page of %d bytes begins at %#x", m.page, at)
		}
		delete(m.mapped, at)
	}
}

func TestAlignedMappingWithEachSystemPage(t *testing.T) {
	const room = 8 * pageSize
	base := mapAligned(room, pageSize)
	defer unmapMemory(base, room)
	for _, page := range []uintptr{4 << 10, 16 << 10, 64 << 10} {
		for _, offset := range []uintptr{0, page, 7 * page, pageSize - page} {
			for _, n := range []int64{pageSize, pageSize + maxSystemPage, 3*pageSize - maxSystemPage} {
				m := &systemModel{t: t, page: page, next: unsafe.Add(base, offset), mapped: map[uintptr]bool{}}
				p := mapAlignedWith(m.mmap, m.munmap, n, pageSize)
				m.munmap(p, n)
				if uintptr(p)%pageSize != 0 || len(m.mapped) > 0 {
					t.Errorf("%d bytes with pages of %d: got %p and %d lost pages, want an aligned address and none", n, page, p, len(m.mapped))
				}
			}
		}
	}
}

// munmap can cut a table out of a larger mapping only at the borders of system pages.
func TestHashTableFitsLargerSystemPages(t *testing.T) {
	for keys := int64(129_793); keys < 20_000_000; keys += keys / 7 {
		table := newTable(slotsFor(keys))
		start, n := uintptr(table.mem), uintptr(table.slots*8)
		for _, page := range []uintptr{16 << 10, 64 << 10} {
			if start%page != 0 || n%page != 0 {
				t.Errorf("the table for %d keys has %d bytes at %#x, want multiples of %d", keys, n, start, page)
			}
		}
		unmapMemory(table.mem, int64(n))
	}
}
