package wal

import (
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// failCalls makes all calls of one kind fail for the given file, or for all files if it is "".
func failCalls(fs *vfs.Mem, kind vfs.OpKind, file string, cause error) {
	fs.Hook = func(op vfs.Op) error {
		selected := file == "" || op.Name == file
		if op.Kind == kind && selected {
			return cause
		}
		return nil
	}
}

// forbidCalls fails the test at each further call of the file system.
func forbidCalls(t *testing.T, fs *vfs.Mem) {
	fs.Hook = func(op vfs.Op) error {
		t.Errorf("unexpected %v of %s", op.Kind, op.Name)
		return nil
	}
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

// dropEntries records a snapshot of all entries, and returns the result of their truncation.
func dropEntries(t *testing.T, l *Log) error {
	t.Helper()
	last := l.LastIndex()
	must(t, l.Append(Batch{Snapshot: Position{Index: last, Term: 1}}))
	return l.TruncateBefore(last + 1)
}

// appendUntilError returns the first batch that the log rejects, and the error.
func appendUntilError(l *Log) (Batch, error) {
	for {
		b := Batch{Entries: entries(l.LastIndex()+1, l.LastIndex()+2, 1, 100)}
		if err := l.Append(b); err != nil {
			return b, err
		}
	}
}

func TestBatchesMustNotGoBack(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	defer l.Close()
	must(t, l.Append(Batch{Reset: true, Snapshot: Position{Index: 4, Term: 1}, Entries: entries(5, 8, 1, 10)}))
	for name, b := range map[string]Batch{
		"entry before its predecessor": {Entries: slices.Concat(entries(8, 9, 1, 1), entries(6, 7, 1, 1))},
		"snapshot before the log":      {Snapshot: Position{Index: 3, Term: 1}},
	} {
		if err := l.Append(b); err == nil || errors.Is(err, ErrFailed) {
			t.Errorf("%s: Append returned %v, want an error other than ErrFailed", name, err)
		}
	}
}

// A write that overflows its segment would need space that the log has not allocated.
func TestSegmentHasRoomForAllRecordsOfAWrite(t *testing.T) {
	const count = 1000
	repeat := func(b Batch) []Batch { return slices.Repeat([]Batch{b}, count) }
	newTerms := entries(2, count, 1, 0)
	for i := range newTerms {
		newTerms[i].Term = newTerms[i].Index
	}
	for name, batches := range map[string][]Batch{
		"one term":     {{Entries: entries(2, count, 1, 0)}},
		"many terms":   {{Entries: newTerms}},
		"replacements": repeat(Batch{Entries: entries(2, 3, 1, 0)}),
		"states":       repeat(Batch{State: State{Term: 1}}),
		"snapshots":    repeat(Batch{Snapshot: Position{Index: 1, Term: 1}}),
	} {
		l := mustOpen(t, &vfs.Mem{}, smallSegments)
		appendEach(t, l, 1, 10)
		must(t, l.Append(batches...))
		if used, size := l.current.used.Load(), l.current.sectors(); used >= size {
			t.Errorf("%s: the log uses %d sectors of a segment with %d", name, used, size)
		}
		must(t, l.Close())
	}
}

func TestVoteAndSnapshotOutliveTheirSegment(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	first := Batch{Entries: entries(1, 2, 1, 10), State: State{Term: 1, Vote: 7}, Snapshot: Position{Index: 1, Term: 1}}
	second := Batch{Entries: entries(2, 3, 1, 8<<10)} // starts a segment
	must(t, l.Append(first))
	must(t, l.Append(second))
	must(t, l.TruncateBefore(2))
	must(t, l.Close())
	if slices.Contains(walFiles(t, fs), segmentPath("wal", 1)) {
		t.Fatal("the first segment still exists")
	}
	l = mustOpen(t, fs, smallSegments)
	defer l.Close()
	want := model{}.after(first, second).truncated(2)
	must(t, want.compare(l, false))
}

// On a full disk, such a write could use up the room for the truncation that frees a segment.
func TestTruncationInsideASegmentWritesNothing(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	appendEach(t, l, 3, 100)
	must(t, l.Append(Batch{Snapshot: Position{Index: 3, Term: 1}}))
	forbidCalls(t, fs)
	must(t, l.TruncateBefore(3))
	must(t, l.TruncateBefore(1)) // these entries are already gone
}

// The batches no longer fit the log once they are in it.
func TestRepeatedAppendFindsItsCompleteWrite(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	appendEach(t, l, 3, 100)
	batches := []Batch{{Entries: entries(4, 5, 1, 10)}, {Reset: true, Snapshot: Position{Index: 9, Term: 1}}}
	failCalls(fs, vfs.OpSync, "", syscall.ENOSPC)
	wantError(t, l.Append(batches...), ErrNoSpace)
	fs.Hook = nil
	must(t, l.Append(batches...))
	appendEach(t, l, 1, 100)
	fs.LoseUnsynced()
	wantIntact(t, fs, 10)
}

func TestAppendAfterTruncationWithoutSpaceIsNoRepetition(t *testing.T) {
	for _, count := range []int{0, 3} {
		fs := &vfs.Mem{}
		l := mustOpen(t, fs, smallSegments)
		appendEach(t, l, count, 100)
		l.markDamaged(1) // makes the truncation write
		failCalls(fs, vfs.OpWrite, "", syscall.ENOSPC)
		wantError(t, l.TruncateBefore(1), ErrNoSpace)
		fs.Hook = nil
		appendEach(t, l, 1, 100)
		must(t, l.Close())
		wantIntact(t, fs, uint64(count)+1)
	}
}

func TestLogWithoutNextSegmentStillStoresAVote(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	failCalls(fs, vfs.OpOpen, "", syscall.EMFILE)
	_, err := appendUntilError(l)
	wantError(t, err, ErrNoSpace)
	must(t, l.Append(Batch{State: State{Term: 2, Vote: 1}}))
}

func TestAppendFailsIfOnePartOfALargeWriteFails(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	fs.Hook = func(op vfs.Op) error {
		if op.Kind == vfs.OpWrite && op.Len == maxBufferSize {
			return syscall.EIO
		}
		return nil
	}
	wantError(t, l.Append(Batch{Entries: []Entry{{Index: 1, Term: 1, Data: make([]byte, maxBufferSize)}}}), ErrFailed)
}

func TestFailedLogLeavesItsFilesAlone(t *testing.T) {
	for name, c := range map[string]struct {
		kind vfs.OpKind
		file string
	}{
		"sync":                    {vfs.OpSync, ""},
		"next segment":            {vfs.OpAllocate, nextPath},
		"write of the end record": {vfs.OpWrite, endPath},
		"open of the end record":  {vfs.OpOpen, endPath},
	} {
		t.Run(name, func(t *testing.T) {
			fs := &vfs.Mem{}
			l := mustOpen(t, fs, smallSegments)
			failCalls(fs, c.kind, c.file, syscall.EIO)
			var err error
			for i := uint64(1); i < 40 && err == nil; i++ {
				err = l.Append(Batch{Entries: entries(i, i+1, 1, 100)})
			}
			wantError(t, err, ErrFailed)
			forbidCalls(t, fs)
			l.RetryAllocation()
			wantError(t, l.Append(Batch{State: State{Term: 2}}), ErrFailed)
			must(t, l.Close())
		})
	}
}

func TestLogWithoutSpaceStaysClosed(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	failCalls(fs, vfs.OpWrite, "", syscall.ENOSPC)
	b, err := appendUntilError(l)
	wantError(t, err, ErrNoSpace)
	fs.Hook = nil
	must(t, l.Close())
	wantError(t, l.Append(b), ErrClosed)
}
