package wal

import (
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

func wantSmallIndex(t *testing.T, l *Log) {
	t.Helper()
	if n := len(l.index.termRuns) + len(l.index.locations); n > 10 {
		t.Errorf("the index has %d elements, want at most 10", n)
	}
}

func TestIndexDoesNotGrowWithEachEntryOrWrite(t *testing.T) {
	fs, o := &vfs.Mem{}, Options{SegmentSize: 64 << 10, Synchronous: true}
	l := mustOpen(t, fs, o)
	must(t, l.Append(Batch{Entries: entries(1, 100, 1, 10)}))
	appendEach(t, l, 50, 10)
	wantSmallIndex(t, l)
	must(t, l.Close())
	l = mustOpen(t, fs, o)
	defer l.Close()
	wantSmallIndex(t, l)
}

func TestIndexForgetsTruncatedEntries(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	defer l.Close()
	for i := uint64(1); i < 50; i++ {
		must(t, l.Append(Batch{Entries: entries(i, i+1, i, 2000), Snapshot: Position{Index: i, Term: i}}))
		must(t, l.TruncateBefore(i))
	}
	wantSmallIndex(t, l)
}
