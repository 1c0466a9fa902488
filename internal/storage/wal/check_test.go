package wal

import (
	"bytes"
	"errors"
	"os"
	"sync"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

func overwrite(t *testing.T, fs *vfs.Mem, name string) {
	t.Helper()
	f, err := fs.OpenFile(name, os.O_RDWR)
	must(t, err)
	_, err = f.WriteAt(bytes.Repeat([]byte{7}, 4096), 0)
	must(t, errors.Join(err, f.Truncate(8192), f.Close()))
}

// Another program has overwritten files of the log. The repair must succeed without free disk space.
func TestRepairAvoidsOverwrittenPreparedSegment(t *testing.T) {
	for name, test := range map[string]struct {
		reserve  int64
		segments uint64 // that are in use
		alsoHit  string
	}{
		"only the current segment": {reserve: -1, segments: 1},
		"the prepared segment":     {reserve: -1, segments: 1, alsoHit: segmentPath("wal", 2)},
		"the reserve":              {segments: 2, alsoHit: "wal/" + reserveName},
	} {
		t.Run(name, func(t *testing.T) {
			fs := &vfs.Mem{}
			l := mustOpen(t, fs, Options{SegmentSize: 64 << 10, Synchronous: true, Reserve: test.reserve})
			appendEach(t, l, 3, 100)
			fs.Resize(fs.Used())
			for l.current.header.number < test.segments {
				appendEach(t, l, 1, 1000)
			}
			overwrite(t, fs, l.current.path)
			if test.alsoHit != "" {
				overwrite(t, fs, test.alsoHit)
			}
			if !l.Overwritten("wal") {
				t.Fatal("the damage was not found")
			}
			last := l.LastIndex()
			must(t, l.Append(Batch{Snapshot: Position{Index: last, Term: 1}}))
			must(t, l.TruncateBefore(last+1))
			if l.Damaged() {
				t.Error("the log is still damaged after its repair")
			}
			must(t, l.Close())
			wantIntact(t, fs, last)
		})
	}
}

// Two processes share the files, for example after a copy with hard links.
func TestCloseKeepsWritesOfAnotherProcess(t *testing.T) {
	fs := &vfs.Mem{}
	idle := mustOpen(t, fs, smallSegments)
	appendEach(t, idle, 3, 100)
	active := mustOpen(t, fs, smallSegments)
	for active.current.header.number < 2 {
		appendEach(t, active, 1, 100)
	}
	last := active.LastIndex()
	must(t, idle.Close())
	must(t, active.Close())
	wantIntact(t, fs, last)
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
