package stats

import (
	"syscall"
	"testing"
)

func TestDiskWithoutInodesIsFull(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("none", dir, "tmpfs", 0, "size=64m,nr_inodes=1"); err != nil {
		t.Skip("mount:", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(dir, 0) })
	if size, free := DiskSpace(dir); size != 64<<20 || free != 0 {
		t.Errorf("%d of %d bytes are free", free, size)
	}
}
