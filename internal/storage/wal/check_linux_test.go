package wal

import (
	"bytes"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/need"
)

// blocksRead returns the number of blocks that this process reads from disks during f.
func blocksRead(t *testing.T, f func()) int64 {
	t.Helper()
	var before, after syscall.Rusage
	must(t, syscall.Getrusage(syscall.RUSAGE_SELF, &before))
	f()
	must(t, syscall.Getrusage(syscall.RUSAGE_SELF, &after))
	return int64(after.Inblock - before.Inblock)
}

// The page cache would hide damage on the disk until the next start.
func TestCheckReadsFromTheDisk(t *testing.T) {
	need.Long(t)
	dir, err := os.MkdirTemp("/var/tmp", "wal") // the usual temporary directory can be in memory
	must(t, err)
	defer os.RemoveAll(dir)
	dir = filepath.Join(dir, "wal")
	l, err := Open(vfs.OS(), dir, Options{SegmentSize: 1 << 20, Synchronous: true, Reserve: -1})
	must(t, err)
	defer l.Close()
	appendEach(t, l, 4, 64<<10)

	segment, err := vfs.OS().OpenFile(l.current.path, os.O_RDONLY)
	must(t, err)
	defer segment.Close()
	vfs.DropCache(segment)
	fillCache := func() {
		_, err := os.ReadFile(l.current.path)
		must(t, err)
	}
	need.That(t, blocksRead(t, fillCache) > 0, "a disk below /var/tmp")

	const entryBlocks = 4 * (64 << 10) / 512
	if got := blocksRead(t, func() { must(t, l.Check(dir, new(bytes.Buffer))) }); got < entryBlocks {
		t.Errorf("the check has read %d blocks from the disk, want at least %d", got, entryBlocks)
	}
}
