package wal

import (
	"bytes"
	"errors"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

func TestReadNeverMixesReplacedAndNewEntries(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	appendEach(t, l, 20, 100) // two segments
	replacement := Batch{Entries: entries(1, 21, 2, 100)}
	fs.Hook = func(vfs.Op) error { // the read has located the first segment
		fs.Hook = nil
		must(t, l.Append(replacement))
		return nil
	}
	got, err := l.Entries(1, 21, 1<<20)
	must(t, err)
	if len(got) != 20 || got[0].Term != got[19].Term {
		t.Errorf("got %d entries of the terms %d to %d, want 20 of one term", len(got), got[0].Term, got[len(got)-1].Term)
	}
}

func TestSizeLimitLeavesNoGap(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	defer l.Close()
	appendEach(t, l, 1, 10)
	appendEach(t, l, 1, 1000)
	appendEach(t, l, 20, 10) // reaches the next segment
	got, err := l.Entries(1, 23, 500)
	if err != nil || len(got) != 1 {
		t.Errorf("got %d entries and the error %v, want only the entry before the large one", len(got), err)
	}
}

func TestReadReportsDamageAfterOpen(t *testing.T) {
	const positionAt = 2*recordHeaderSize + 16 // the index in the record after the begin record
	const lengthAt = positionAt + 16 + 1       // of the entry after that record
	for reason, damage := range map[string]func(*testing.T, *segment){
		"the sector is unwritten": func(t *testing.T, seg *segment) {
			_, err := seg.file.WriteAt(make([]byte, sectorSize), 2*sectorSize)
			must(t, err)
		},
		"found entry 3 instead of entry 2": func(t *testing.T, seg *segment) {
			resealSector(t, seg, 2, func(sector []byte) { sector[positionAt]++ })
		},
		"more than its segment": func(t *testing.T, seg *segment) {
			resealSector(t, seg, 2, func(sector []byte) { sector[lengthAt+2]++ })
		},
	} {
		t.Run(reason, func(t *testing.T) {
			l := mustOpen(t, &vfs.Mem{}, smallSegments)
			defer l.Close()
			appendEach(t, l, 3, 100)
			damage(t, l.current)
			_, err := l.Entries(1, 4, 1<<20)
			wantReason(t, err, reason)
		})
	}
}

func TestEachEntryIsReadableAlone(t *testing.T) {
	fs, o := &vfs.Mem{}, Options{SegmentSize: 256 << 10, Synchronous: true}
	l := mustOpen(t, fs, o)
	batches := []Batch{
		{Entries: entries(1, 30, 1, 3000)},
		{Entries: entries(25, 28, 2, 3000)},
		{Entries: entries(27, 40, 3, 3000)},
		{Entries: entries(40, 42, 3, 2*arenaSize)},
	}
	must(t, l.Append(batches[:3]...))
	must(t, l.Append(batches[3]))
	for range 2 {
		for _, want := range (model{}).after(batches...).entries {
			got, err := l.Entries(want.Index, want.Index+1, 1<<20)
			if err != nil || len(got) != 1 || got[0].Term != want.Term || !bytes.Equal(got[0].Data, want.Data) {
				t.Fatalf("entry %d: got %d entries and the error %v, want this entry of term %d", want.Index, len(got), err, want.Term)
			}
		}
		must(t, l.Close())
		l = mustOpen(t, fs, o)
	}
	must(t, l.Close())
}

func TestTermIsKnownOnlyInsideTheLog(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	defer l.Close()
	appendEach(t, l, 5, 10)
	must(t, l.Append(Batch{Snapshot: Position{Index: 4, Term: 1}}))
	must(t, l.TruncateBefore(4))
	for index, want := range map[uint64]error{2: ErrCompacted, 3: nil, 5: nil, 6: ErrUnavailable} {
		if _, err := l.Term(index); !errors.Is(err, want) {
			t.Errorf("entry %d: got the error %v, want %v", index, err, want)
		}
	}
}

func TestSmallEntriesShareTheirMemory(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	defer l.Close()
	must(t, l.Append(Batch{Entries: entries(1, 501, 1, 10)}))
	n := testing.AllocsPerRun(1, func() {
		_, err := l.Entries(1, 501, 1<<20)
		must(t, err)
	})
	if n > 50 {
		t.Errorf("%v allocations for 500 entries, want at most 50", n)
	}
}
