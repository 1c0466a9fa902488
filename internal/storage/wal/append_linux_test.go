package wal

import (
	"math"
	"strings"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/need"
)

// The length of a record has 32 bits, and includes one byte for the type of the entry.
func TestEntryThatOverflowsItsRecordIsRejected(t *testing.T) {
	size := int64(math.MaxUint32)
	huge, err := syscall.Mmap(-1, 0, int(size), syscall.PROT_READ, syscall.MAP_PRIVATE|syscall.MAP_ANON) // uses no memory
	need.That(t, err == nil, "4 GiB of address space")
	defer func() { must(t, syscall.Munmap(huge)) }()
	l := mustOpen(t, &vfs.Mem{Capacity: 1 << 20}, smallSegments)
	defer l.Close()
	err = l.Append(Batch{Entries: []Entry{{Index: 1, Term: 1, Data: huge}}})
	if err == nil || !strings.Contains(err.Error(), "entry 1 is too large") {
		t.Fatalf("Append returned %v, want an error about the size of the entry", err)
	}
	appendEach(t, l, 1, 10)
}
