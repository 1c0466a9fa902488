package wal

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// TestIdleLogRemovesSegments checks that truncated segments are removed without further writes. The
// preparation of the next segment waits for such writes.
func TestIdleLogRemovesSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const segment = 2 * zeroLead
		fs := new(vfs.Mem)
		l := mustOpen(t, fs, Options{SegmentSize: segment})
		defer l.Close()
		for len(l.segments) < 8 { // the last segment is almost empty
			must(t, l.Append(Batch{Entries: entries(l.LastIndex()+1, l.LastIndex()+2, 1, 100<<10)}))
			synctest.Wait()
		}
		last := l.LastIndex()
		must(t, l.Append(Batch{State: State{Term: 1, Commit: last}, Snapshot: Position{Index: last, Term: 1}}))
		must(t, l.TruncateBefore(last+1))
		synctest.Wait()
		// The current segment, the next segment if it is complete, one file for reuse, and the
		// reserve file remain.
		if size, files := l.DiskSize(), walFiles(t, fs); size > 4*segment || len(files) > 3 {
			t.Errorf("the log uses %d bytes in the files %v, want at most the size of 4 segments", size, files)
		}
		// Check does not cover an obsolete segment, so Open must not read one.
		if _, err := fs.OpenFile(segmentPath(l.dir, l.segments[0].header.number-1), os.O_RDONLY); err == nil {
			t.Error("an obsolete segment has kept its name")
		}
		for range 60 { // uses the segment that was prepared during the removal
			must(t, l.Append(Batch{Entries: entries(l.LastIndex()+1, l.LastIndex()+2, 1, 100<<10)}))
		}
		must(t, l.Close())
		l = mustOpen(t, fs, Options{SegmentSize: segment})
		defer l.Close()
		if l.FirstIndex() != last+1 || l.LastIndex() != last+60 {
			t.Errorf("after a restart, the log has the entries %d to %d, want %d to %d", l.FirstIndex(), l.LastIndex(), last+1, last+60)
		}
	})
}

// After large writes, the log prepares the next segment at once, because it writes no zeros. Small
// writes enable the zeros again.
func TestLargeWritesNeedNoZeros(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := new(vfs.Mem)
		l := mustOpen(t, fs, Options{SegmentSize: 8 * zeroLead})
		for _, c := range []struct{ size, ready int }{{4 * largeWrite, 1}, {largeWrite / 4, 0}} {
			for segments := len(l.segments) + 3; len(l.segments) < segments; synctest.Wait() {
				must(t, l.Append(Batch{Entries: entries(l.LastIndex()+1, l.LastIndex()+2, 1, c.size)}))
			}
			p := l.preparer.Load()
			p.mu.Lock()
			if got := len(p.ready); got != c.ready {
				t.Errorf("writes of %d bytes: %d segments are ready at the start of a segment, want %d", c.size, got, c.ready)
			}
			p.mu.Unlock()
		}
		last := l.LastIndex()
		must(t, l.Close())
		l = mustOpen(t, fs, Options{SegmentSize: 8 * zeroLead})
		defer l.Close()
		if l.LastIndex() != last {
			t.Errorf("after a restart, the last index is %d, want %d", l.LastIndex(), last)
		}
	})
}

// The log has taken a new segment, but its first write to this segment is slow. The zeros for the
// following segment must wait, because they would delay this write even more.
func TestZerosWaitForFirstWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := mustOpen(t, new(vfs.Mem), Options{SegmentSize: 8 * zeroLead})
		defer l.Close()
		p := l.preparer.Load()
		isReady := func() bool {
			synctest.Wait()
			p.mu.Lock()
			defer p.mu.Unlock()
			return len(p.ready) > 0
		}
		for !isReady() {
			must(t, l.Append(Batch{Entries: entries(l.LastIndex()+1, l.LastIndex()+2, 1, largeWrite/4)}))
		}
		seg, err := p.take(1)
		must(t, err)
		defer seg.file.Close()
		if isReady() {
			t.Error("the following segment was filled with zeros before the first write")
		}
	})
}

// After Close, the directory can belong to another log.
func TestClosedLogPreparesNoSegment(t *testing.T) {
	fs := new(vfs.Mem)
	l := mustOpen(t, fs, smallSegments)
	must(t, l.Close())
	fs.Hook = func(op vfs.Op) error {
		t.Errorf("%v of %s after Close", op.Kind, op.Name)
		return nil
	}
	l.RetryAllocation()
}

// An operator deletes the file of zeros, and the disk fills up later.
func TestFullDiskAfterDeletedReserve(t *testing.T) {
	fs := new(vfs.Mem)
	l, err := Open(fs, "wal", Options{Synchronous: true, SegmentSize: 64 << 10})
	must(t, err)
	defer l.Close()
	must(t, fs.Remove("wal/"+reserveName))
	fs.Resize(fs.Used())
	var batch Batch
	for index := uint64(1); err == nil; index++ {
		batch = Batch{Entries: []Entry{{Index: index, Term: 1, Data: make([]byte, 1000)}}}
		err = l.Append(batch)
	}
	if !errors.Is(err, ErrNoSpace) {
		t.Fatalf("got error %v, want ErrNoSpace", err)
	}
	fs.Resize(0)
	must(t, l.Append(batch))
	if _, err := fs.ReadFile("wal/" + reserveName); err != nil {
		t.Errorf("no new reserve when the disk has space again: %v", err)
	}
}

func TestFailedPreparationIsNotRepeatedAtOnce(t *testing.T) {
	for _, cause := range []error{syscall.ENOSPC, syscall.EIO} {
		synctest.Test(t, func(t *testing.T) {
			fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
			must(t, fs.Remove(segmentPath("wal", 2)))
			must(t, fs.Remove(reservePath))
			attempts := 0
			fs.Hook = func(op vfs.Op) error {
				if op.Kind == vfs.OpAllocate && attempts < 10 {
					attempts++
					return cause
				}
				return nil
			}
			l := mustOpen(t, fs, Options{SegmentSize: smallSegments.SegmentSize})
			defer l.Close()
			synctest.Wait() // never returns if the goroutine stays busy
			if attempts != 1 {
				t.Errorf("%v: %d attempts, want 1", cause, attempts)
			}
			l.RetryAllocation()
			if retried := attempts > 1; retried != vfs.IsNoSpace(cause) {
				t.Errorf("%v: %d attempts after RetryAllocation, which must try again only on a full disk", cause, attempts)
			}
		})
	}
}

func TestRetryPreparesOnlyMissingFiles(t *testing.T) {
	fs := new(vfs.Mem)
	l := mustOpen(t, fs, smallSegments)
	forbidCalls(t, fs)
	l.RetryAllocation()
}

func TestFailedRemovalStopsTheLog(t *testing.T) {
	fs := new(vfs.Mem)
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	full := true // so that a successful preparation could follow the removal
	fs.Hook = func(op vfs.Op) error {
		if op.Kind == vfs.OpRemove && op.Name == segmentPath("wal", 1) {
			full = false
			return syscall.EIO
		}
		if op.Kind == vfs.OpAllocate && full {
			return syscall.ENOSPC
		}
		return nil
	}
	appendEach(t, l, 15, 100)
	wantError(t, dropEntries(t, l), ErrFailed)
}

func TestDeletedTemporaryFileIsCreatedAgain(t *testing.T) {
	fs := new(vfs.Mem)
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	fs.Hook = func(op vfs.Op) error {
		if op.Kind != vfs.OpRename {
			return nil
		}
		fs.Hook = nil
		must(t, fs.Remove(op.Name))
		return syscall.ENOENT
	}
	appendEach(t, l, 40, 100)
}

func TestReusedFilesDoNotAccumulate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := new(vfs.Mem)
		l := mustOpen(t, fs, Options{SegmentSize: smallSegments.SegmentSize})
		for range 10 {
			appendEach(t, l, 20, 100)
			synctest.Wait()
			must(t, dropEntries(t, l))
			synctest.Wait()
		}
		must(t, l.Close())
		// Two segments, a file for reuse, the reserve and the end record.
		if names, err := fs.ReadDir("wal"); err != nil || len(names) > 5 {
			t.Errorf("the directory has the files %v (error: %v), want at most 5", names, err)
		}
		wantIntact(t, fs, 200)
	})
}

// The zeros of the next segment wait for writes to the current one, which is too small.
func TestLargeWriteDoesNotWaitForZeros(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const segment = 2 * zeroLead
		l := mustOpen(t, new(vfs.Mem), Options{SegmentSize: segment})
		defer l.Close()
		synctest.Wait()
		must(t, l.Append(Batch{Entries: []Entry{{Index: 1, Term: 1, Data: make([]byte, segment)}}}))
		if number := l.current.header.number; number != 2 { // the log would never remove a skipped segment
			t.Errorf("the write is in segment %d, want 2", number)
		}
	})
}

// Otherwise, a segment with zeros in place of its header could reappear.
func TestReusedFileLosesItsNameBeforeItsData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		overwritten, crashed := false, false
		fs := new(vfs.Mem)
		fs.Hook = func(op vfs.Op) error {
			if filepath.Ext(op.Name) == freeSuffix && !crashed {
				if overwritten {
					crashed = true
					fs.LoseUnsynced()
				}
				overwritten = op.Kind == vfs.OpSync
			}
			return nil
		}
		l := mustOpen(t, fs, Options{SegmentSize: smallSegments.SegmentSize})
		appendEach(t, l, 15, 100)
		synctest.Wait()
		must(t, dropEntries(t, l))
		synctest.Wait()
		p := l.preparer.Load()
		_, err := p.take(1) // starts the preparation of the next segment
		must(t, err)
		synctest.Wait()
		must(t, p.close())
		if !crashed {
			t.Fatal("the log has reused no file")
		}
		wantIntact(t, fs, 15)
	})
}

func TestDamagedFileIsNotReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := new(vfs.Mem)
		l := mustOpen(t, fs, Options{SegmentSize: smallSegments.SegmentSize})
		defer l.Close()
		appendEach(t, l, 3, 100)
		l.markDamaged(1)
		appendEach(t, l, 1, 100)
		synctest.Wait() // the next segment is ready, so a file for reuse would remain
		must(t, dropEntries(t, l))
		synctest.Wait()
		_, err := fs.ReadFile(segmentPath("wal", 1) + freeSuffix)
		wantError(t, err, os.ErrNotExist)
	})
}

func TestCloseRemovesDamagedObsoleteSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := new(vfs.Mem)
		l := mustOpen(t, fs, Options{SegmentSize: smallSegments.SegmentSize})
		appendEach(t, l, 3, 100)
		synctest.Wait()
		fs.Hook = func(op vfs.Op) error {
			if op.Kind == vfs.OpAllocate { // keeps the goroutine busy until Close waits for it
				time.Sleep(time.Second)
			}
			return nil
		}
		must(t, fs.Flip(l.current.path, 0, 1))
		l.markDamaged(1)
		appendEach(t, l, 1, 100)
		synctest.Wait()
		must(t, dropEntries(t, l))
		must(t, l.Close())
		wantIntact(t, fs, 4)
	})
}
