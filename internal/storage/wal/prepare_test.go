package wal

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"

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
