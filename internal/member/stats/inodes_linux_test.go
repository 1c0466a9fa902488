package stats

import (
	"syscall"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

func TestDiskWithoutInodesIsFull(t *testing.T) {
	dir := t.TempDir()
	need.That(t, syscall.Mount("none", dir, "tmpfs", 0, "size=64m,nr_inodes=1") == nil, "the permission to mount a file system")
	t.Cleanup(func() { _ = syscall.Unmount(dir, 0) })
	if size, free := DiskSpace(dir); size != 64<<20 || free != 0 {
		t.Errorf("%d of %d bytes are free", free, size)
	}
	if !LacksInodes(dir) {
		t.Error("the lack of inodes is not reported")
	}
}
