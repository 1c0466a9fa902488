package wal

import (
	"bytes"
	"errors"
	"io"
	"os"
	"sync"
	"syscall"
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

// Another program has overwritten files of the log. The repair must succeed without free disk
// space.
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

// The log reopens itself after a full disk, while the metrics read its size. Only the race detector
// can see a missing lock.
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

// A copy that is still in progress, or a bad block, makes the prepared segment unreadable. It has
// no data, so the repair rewrites it.
func TestRepairRewritesUnreadablePreparedSegment(t *testing.T) {
	for _, readErr := range []error{io.EOF, syscall.EIO} {
		t.Run(readErr.Error(), func(t *testing.T) {
			fs := &vfs.Mem{}
			l := mustOpen(t, fs, Options{SegmentSize: 64 << 10, Synchronous: true})
			appendEach(t, l, 3, 100)
			overwrite(t, fs, l.current.path)
			if !l.Overwritten("wal") {
				t.Fatal("the damage was not found")
			}
			prepared := l.preparer.Load().ready[0]
			overwrite(t, fs, prepared.path)
			prepared.file = unreadable{prepared.file, readErr}
			must(t, l.Append(Batch{Snapshot: Position{Index: 3, Term: 1}}))
			must(t, l.TruncateBefore(4))
			must(t, l.Close())
			wantIntact(t, fs, 3)
		})
	}
}

type unreadable struct {
	vfs.File
	err error
}

func (f unreadable) ReadAt([]byte, int64) (int, error) { return 0, f.err }

// A segment of another log was copied over the prepared segment, and the log has written to it
// since.
func TestChecksFindHeaderOfAnotherLog(t *testing.T) {
	for name, findsDamage := range map[string]func(*Log) bool{
		"Check":       func(l *Log) bool { return l.Check("wal", io.Discard) != nil },
		"Overwritten": func(l *Log) bool { return l.Overwritten("wal") },
	} {
		t.Run(name, func(t *testing.T) {
			fs := &vfs.Mem{}
			l := mustOpen(t, fs, Options{SegmentSize: 64 << 10, Synchronous: true})
			appendEach(t, l, 3, 100)
			foreign := make([]byte, sectorSize)
			header{number: 2, log: 7, key: 7}.encode(foreign)
			_, err := l.preparer.Load().ready[0].file.WriteAt(foreign, 0)
			must(t, err)
			for l.current.header.number < 2 {
				appendEach(t, l, 1, 1000)
			}
			if !findsDamage(l) || !l.Damaged() {
				t.Fatal("the damage was not found")
			}
			last := l.LastIndex()
			must(t, l.Append(Batch{Snapshot: Position{Index: last, Term: 1}}))
			must(t, l.TruncateBefore(last+1))
			must(t, l.Close())
			wantIntact(t, fs, last)
		})
	}
}

func TestCheckReportsOnlyLostDataAsDamage(t *testing.T) {
	for cause, want := range map[error]bool{os.ErrNotExist: true, syscall.EIO: true, syscall.EMFILE: false} {
		fs := &vfs.Mem{}
		l := mustOpen(t, fs, smallSegments)
		appendEach(t, l, 3, 100)
		fs.Hook = func(vfs.Op) error { return cause }
		err := l.Check("wal", io.Discard)
		if err == nil || isDamage(err) != want || l.Damaged() != want {
			t.Errorf("%v: Check returned %v and Damaged is %v, want an error and %v", cause, err, l.Damaged(), want)
		}
		fs.Hook = nil
		must(t, l.Close())
	}
}

func TestTruncationDoesNotDetachTheLog(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	fs.Hook = func(vfs.Op) error { // Detached is about to open the first segment
		fs.Hook = nil
		appendEach(t, l, 20, 100)
		must(t, l.Append(Batch{Snapshot: Position{Index: 20, Term: 1}}))
		must(t, l.TruncateBefore(21))
		return nil
	}
	if l.Detached("wal") {
		t.Error("Detached is true after the log has removed its own segment")
	}
	must(t, fs.Remove(l.current.path))
	if !l.Detached("wal") {
		t.Error("Detached is false after another program has removed the current segment")
	}
}
