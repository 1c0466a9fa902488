package wal

import (
	"bytes"
	"slices"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

func TestEntriesAfter(t *testing.T) {
	// write returns a batch with the entries from lo to hi-1.
	write := func(lo, hi, term uint64) Batch { return Batch{Entries: entries(lo, hi, term, 20)} }
	start := Position{Index: 4, Term: 1}
	older := Batch{Snapshot: Position{Index: 2, Term: 1}}
	stateOnly := Batch{State: State{Term: 2}}
	commit := func(index uint64) Batch { return Batch{State: State{Term: 2, Commit: index}} }
	withCommit := func(b Batch, index uint64) Batch { return Batch{Entries: b.Entries, State: commit(index).State} }
	for name, c := range map[string]struct {
		writes  []Batch
		damaged []int
		terms   []uint64 // of the entries from 5 on
	}{
		"no damage":                {[]Batch{write(1, 7, 1), write(6, 8, 2)}, nil, []uint64{1, 2, 2}},
		"before the start":         {[]Batch{write(1, 3, 1), write(3, 5, 1), write(5, 7, 2)}, []int{0}, []uint64{2, 2}},
		"at the start":             {[]Batch{write(1, 5, 1), write(5, 7, 1), write(7, 8, 2)}, []int{0}, []uint64{1, 1, 2}},
		"snapshot, then new term":  {[]Batch{write(1, 5, 1), {Snapshot: start}, write(5, 7, 2)}, []int{0}, []uint64{2, 2}},
		"reset, then new term":     {[]Batch{write(1, 3, 1), {Snapshot: start, Reset: true}, write(5, 7, 2)}, []int{0}, []uint64{2, 2}},
		"before and after":         {[]Batch{write(1, 3, 1), write(3, 7, 1), write(7, 8, 1), write(8, 9, 1)}, []int{0, 2}, []uint64{1, 1}},
		"write without entries":    {[]Batch{write(1, 6, 1), stateOnly, write(6, 7, 1)}, []int{1}, []uint64{1, 1}},
		"replacement is missing":   {[]Batch{write(1, 7, 1), write(6, 7, 2), write(7, 8, 2)}, []int{1}, []uint64{1, 1}},
		"other entry at the start": {[]Batch{write(1, 4, 1), write(4, 5, 2), write(5, 7, 2)}, []int{1}, nil},
		"committed, then new term": {[]Batch{write(1, 6, 1), commit(5), commit(5), write(6, 7, 2)}, []int{2}, []uint64{1, 2}},
		"committed replacement":    {[]Batch{write(1, 6, 1), commit(4), commit(4), write(5, 7, 2)}, []int{2}, []uint64{2, 2}},
		"unproved replacement":     {[]Batch{write(1, 8, 1), stateOnly, write(6, 7, 2)}, []int{1}, []uint64{1}},
		"committed other entry":    {[]Batch{write(1, 6, 1), write(5, 6, 2), commit(5), write(6, 7, 2)}, []int{1}, []uint64{1}},
		"later reset":              {[]Batch{write(1, 6, 1), {Snapshot: Position{Index: 5, Term: 2}, Reset: true}, write(6, 7, 2)}, nil, nil},
		"start entry is missing":   {[]Batch{write(1, 4, 1), write(4, 5, 2), write(4, 5, 1), commit(4), write(5, 7, 3)}, []int{2}, []uint64{3, 3}},
		"commit in the same write": {[]Batch{write(1, 3, 1), {Snapshot: start, Reset: true}, withCommit(write(5, 7, 2), 4)}, []int{1}, []uint64{2, 2}},
		"damaged other history":    {[]Batch{write(1, 4, 1), write(4, 5, 2), commit(4), commit(4), write(5, 7, 2)}, []int{3}, nil},
		"reset that fits":          {[]Batch{write(1, 6, 1), {Snapshot: Position{Index: 5, Term: 1}, Reset: true}, write(6, 7, 2)}, nil, []uint64{1, 2}},
		"reset after the end":      {[]Batch{write(1, 6, 1), {Snapshot: Position{Index: 6, Term: 1}, Reset: true}}, nil, []uint64{1}},
		"older snapshot":           {[]Batch{write(1, 7, 1), older}, nil, []uint64{1, 1}},
		"older snapshot after gap": {[]Batch{write(1, 4, 1), write(4, 5, 2), older, write(5, 7, 2)}, []int{1}, nil},
		"snapshot after gap":       {[]Batch{write(1, 6, 1), write(5, 6, 2), {Snapshot: start}, write(6, 7, 2)}, []int{1}, []uint64{1}},
		"commit before the start":  {[]Batch{write(1, 6, 1), commit(3), write(5, 6, 2), commit(5), write(6, 7, 2)}, []int{2}, []uint64{1}},
		"same leader after gap":    {[]Batch{write(1, 5, 1), write(5, 6, 2), stateOnly, write(6, 7, 2)}, []int{2}, []uint64{2, 2}},
		"log of another history":   {[]Batch{write(1, 4, 1), write(4, 5, 2), commit(4), write(5, 7, 2)}, nil, nil},
	} {
		fs := &vfs.Mem{}
		l := mustOpen(t, fs, Options{SegmentSize: 64 << 10, Synchronous: true})
		var offsets []int64
		for _, b := range c.writes {
			offsets = append(offsets, l.Size())
			must(t, l.Append(b))
		}
		must(t, l.Close())
		for _, i := range c.damaged {
			must(t, fs.Flip(segmentPath("wal", 1), offsets[i]+40, 1))
		}
		got, err := EntriesAfter(fs, "wal", start)
		must(t, err)
		var terms []uint64
		for i, e := range got {
			want := entries(e.Index, e.Index+1, e.Term, 20)[0]
			if e.Index != start.Index+1+uint64(i) || e.Type != want.Type || !bytes.Equal(e.Data, want.Data) {
				t.Errorf("%s: element %d is %+v", name, i, e)
			}
			terms = append(terms, e.Term)
		}
		if !slices.Equal(terms, c.terms) {
			t.Errorf("%s: got entries with the terms %v, want %v", name, terms, c.terms)
		}
	}
}

func TestEntriesAfterReadsPastDamagedHeader(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, true, 20, 100) // two segments
	must(t, fs.Flip(segmentPath("wal", 1), 40, 1))
	got, err := EntriesAfter(fs, "wal", Position{Index: 17, Term: 1})
	if err != nil || len(got) != 3 {
		t.Errorf("got %d entries and the error %v, want the last 3 entries", len(got), err)
	}
}

func TestEntriesAfterSkipsSegmentOfAnotherLog(t *testing.T) {
	fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
	other, file := stoppedLog(t, smallSegments, true, 8, 100)
	must(t, fs.WriteFile(segmentPath("wal", 2), readFiles(t, other)[file]))
	got, err := EntriesAfter(fs, "wal", Position{})
	if err != nil || len(got) != 3 {
		t.Errorf("got %d entries and the error %v, want the 3 entries of this log", len(got), err)
	}
}

func TestEntriesAfterReadsPastWriteThatExceedsItsBuffer(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, Options{Synchronous: true})
	must(t, l.Append(Batch{Entries: []Entry{{Index: 1, Term: 1, Data: make([]byte, maxScanBuffer)}}}))
	must(t, fs.Flip(l.current.path, l.Size()-sectorSize, 1))
	appendEach(t, l, 2, 100)
	must(t, l.Close())
	got, err := EntriesAfter(fs, "wal", Position{Index: 1, Term: 1})
	if err != nil || len(got) != 2 {
		t.Errorf("got %d entries and the error %v, want the last 2 entries", len(got), err)
	}
}
