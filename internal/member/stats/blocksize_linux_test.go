package stats

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestSpaceOnVirtiofs(t *testing.T) {
	size, free := spaceOf(&unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Blocks: 100, Bavail: 10})
	if size != 409600 || free != 40960 {
		t.Errorf("%d of %d bytes are free, want 40960 of 409600", free, size)
	}
}
