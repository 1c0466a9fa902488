package wal

import (
	"io"
	"sync"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Another program has overwritten all segments. The repair must not continue in the prepared one.
func TestRepairAvoidsOverwrittenPreparedSegment(t *testing.T) {
	for name, findsDamage := range map[string]func(*Log) bool{
		"Overwritten": func(l *Log) bool { return l.Overwritten("wal") },
		"Check":       func(l *Log) bool { return l.Check("wal", io.Discard) != nil },
	} {
		t.Run(name, func(t *testing.T) {
			fs := &vfs.Mem{}
			l := mustOpen(t, fs, smallSegments)
			appendEach(t, l, 3, 100)
			for _, number := range []uint64{1, 2} {
				must(t, fs.Flip(segmentPath("wal", number), 20, 1))
			}
			if !findsDamage(l) {
				t.Fatal("the damage was not found")
			}
			must(t, l.Append(Batch{Snapshot: Position{Index: 3, Term: 1}}))
			must(t, l.TruncateBefore(4))
			if l.Damaged() {
				t.Error("the log is still damaged after its repair")
			}
			must(t, l.Close())
			wantIntact(t, fs, 3)
		})
	}
}

// The log reopens itself after a full disk, while the metrics read its size. Only the race detector can see a missing lock.
func TestDiskSizeWhileTheLogReopens(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	appendEach(t, l, 3, 100)
	for range 100 {
		old := l.preparer.Load()
		var reader sync.WaitGroup
		reader.Go(func() { old.diskSize() })
		must(t, l.reopen())
		reader.Wait()
	}
	must(t, l.Close())
}
