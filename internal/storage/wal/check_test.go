package wal

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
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

// checks has the two ways in which an open log looks for damage.
var checks = map[string]func(*Log) bool{
	"Check":       func(l *Log) bool { return l.Check("wal", io.Discard) != nil },
	"Overwritten": func(l *Log) bool { return l.Overwritten("wal") },
}

// A segment of another log was copied over the prepared segment, and the log has written to it
// since.
func TestChecksFindHeaderOfAnotherLog(t *testing.T) {
	for name, findsDamage := range checks {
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

func TestChecksFindOnlyRealDamage(t *testing.T) {
	for name, findsDamage := range checks {
		t.Run(name, func(t *testing.T) {
			fs := &vfs.Mem{}
			l := mustOpen(t, fs, smallSegments)
			defer l.Close()
			for i := range 10 { // writes of one and of three sectors, in several segments
				appendEach(t, l, 1, i%2*1000)
				if findsDamage(l) || l.Damaged() {
					t.Fatalf("damage in an intact log after %d writes", i+1)
				}
			}
			must(t, fs.Flip(l.current.path, l.current.newestWrite.Load()*sectorSize+100, 1))
			if !findsDamage(l) || !l.Damaged() {
				t.Error("the flipped bit was not found")
			}
		})
	}
}

func TestCheckReadsOlderSegments(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	appendEach(t, l, 20, 100) // two segments
	must(t, fs.Flip(segmentPath("wal", 1), 2*sectorSize, 1))
	wantReason(t, l.Check("wal", io.Discard), "does not match its checksum")
}

func TestCheckConfirmsDamageWithASecondRead(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	appendEach(t, l, 3, 100)
	fs.Hook = func(op vfs.Op) error { // only the first pass sees a flipped bit
		if op.Kind == vfs.OpOpen && op.Name == l.current.path {
			return fs.Flip(op.Name, 2*sectorSize, 1)
		}
		return nil
	}
	must(t, l.Check("wal", io.Discard))
}

// The file of a removed segment can already hold the zeros of a new one.
func TestChecksIgnoreSegmentThatTheLogRemovesMeanwhile(t *testing.T) {
	for name, findsDamage := range checks {
		fs := &vfs.Mem{}
		l := mustOpen(t, fs, smallSegments)
		appendEach(t, l, 3, 100)
		fs.Hook = func(op vfs.Op) error {
			if op.Kind == vfs.OpRead {
				fs.Hook = nil
				must(t, fs.Flip(op.Name, 0, 1))
				appendEach(t, l, 20, 100)
				must(t, dropEntries(t, l))
			}
			return nil
		}
		if findsDamage(l) {
			t.Errorf("%s reports damage in a removed segment", name)
		}
		must(t, l.Close())
	}
}

func TestChecksOfClosedLogFindNothing(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	must(t, l.Close())
	if l.Detached("wal") || l.Overwritten("wal") || l.Damaged() {
		t.Error("a check reports a fault")
	}
}

func TestLogLeavesDeletedSegment(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	appendEach(t, l, 3, 100)
	if l.AbandonDeleted("wal") || l.Damaged() {
		t.Fatal("the log has abandoned a segment that exists")
	}
	for _, file := range walFiles(t, fs) { // includes the prepared segment
		must(t, fs.Remove(file))
	}
	if !l.AbandonDeleted("wal") || !l.Damaged() {
		t.Fatal("the deletion was not found")
	}
	appendEach(t, l, 1, 100)
	if l.current.header.number == 1 {
		t.Error("the log still writes to the deleted segment")
	}
	must(t, dropEntries(t, l))
	must(t, l.Close())
	wantIntact(t, fs, 4)
}

func TestRepairShortensExtendedPreparedSegment(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	appendEach(t, l, 3, 100)
	_, err := l.preparer.Load().ready[0].file.WriteAt(bytes.Repeat([]byte{7}, sectorSize), smallSegments.SegmentSize)
	must(t, err)
	l.markDamaged(1)
	must(t, dropEntries(t, l))
	must(t, l.Close())
	wantIntact(t, fs, 3)
}

// A disk replaces a bad sector when it is written.
func TestRepairWritesBadSectorOfPreparedSegment(t *testing.T) {
	const bad = 3 * readBufferSize
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, Options{SegmentSize: 4 * readBufferSize, Synchronous: true})
	appendEach(t, l, 3, 100)
	fs.Hook = func(op vfs.Op) error {
		hit := op.Name == segmentPath("wal", 2) || op.Name == nextPath // a file keeps the name that opened it
		if !hit || op.Off > bad || op.Off+op.Len <= bad {
			return nil
		}
		if op.Kind == vfs.OpRead {
			return syscall.EIO
		}
		if op.Kind == vfs.OpWrite {
			fs.Hook = nil
		}
		return nil
	}
	l.markDamaged(1)
	must(t, dropEntries(t, l))
	must(t, l.Close())
	wantIntact(t, fs, 3)
}

func TestSegmentReplacedByACopyDetachesTheLog(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "wal")
	l, err := Open(vfs.OS(), dir, smallSegments)
	must(t, err)
	defer l.Close()
	content, err := os.ReadFile(l.current.path)
	must(t, err)
	must(t, os.Rename(l.current.path, l.current.path+".moved"))
	must(t, os.WriteFile(l.current.path, content, 0o600))
	if !l.Detached(dir) {
		t.Error("Detached is false")
	}
}
