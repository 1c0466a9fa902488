package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.uber.org/goleak"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var smallSegments = Options{SegmentSize: 8 << 10, Synchronous: true}

func mustOpen(t testing.TB, fs vfs.FS, o Options) *Log {
	t.Helper()
	l, err := Open(fs, "wal", o)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// data returns n bytes that identify the entry. For every third entry, the rest
// consists of zeros.
func data(index, term uint64, n int) []byte {
	b := make([]byte, n)
	rng := rand.New(rand.NewPCG(index, term))
	if index%3 != 0 {
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
	}
	if n >= 16 {
		binary.LittleEndian.PutUint64(b, index)
		binary.LittleEndian.PutUint64(b[8:], term)
	}
	return b
}

func entries(lo, hi, term uint64, size int) []Entry {
	var es []Entry
	for i := lo; i < hi; i++ {
		es = append(es, Entry{Index: i, Term: term, Type: uint8(i), Data: data(i, term, size)})
	}
	return es
}

// model is the expected content of a log.
type model struct {
	base     Position
	entries  []Entry // starting at base.Index+1
	state    State
	snapshot Position
}

func (m *model) last() uint64 { return m.base.Index + uint64(len(m.entries)) }

func (m model) after(batches ...Batch) model {
	m.entries = append([]Entry(nil), m.entries...)
	for _, b := range batches {
		if b.Reset {
			m.base, m.entries = b.Snapshot, nil
		}
		if len(b.Entries) > 0 {
			m.entries = append(m.entries[:b.Entries[0].Index-m.base.Index-1], b.Entries...)
		}
		if b.Snapshot != (Position{}) {
			m.snapshot = b.Snapshot
		}
		if b.State != (State{}) {
			m.state = b.State
		}
	}
	return m
}

func (m model) truncated(i uint64) model {
	if i > m.base.Index+1 {
		e := m.entries[i-m.base.Index-2]
		m.entries = m.entries[i-m.base.Index-1:]
		m.base = Position{Index: e.Index, Term: e.Term}
	}
	return m
}

// compare returns an error if the content of l differs from m. If lenient is set, the
// log may start earlier than m, because a truncation inside a segment becomes durable
// with the next Append.
func (m *model) compare(l *Log, lenient bool) error {
	if l.State() != m.state || l.Snapshot() != m.snapshot {
		return fmt.Errorf("state %v and snapshot %v, want %v and %v", l.State(), l.Snapshot(), m.state, m.snapshot)
	}
	first := l.FirstIndex()
	if lenient {
		first = max(first, m.base.Index+1)
	}
	if first != m.base.Index+1 || l.LastIndex() != m.last() {
		return fmt.Errorf("entries %d to %d, want %d to %d", l.FirstIndex(), l.LastIndex(), m.base.Index+1, m.last())
	}
	if term, err := l.Term(m.base.Index); err != nil || term != m.base.Term {
		return fmt.Errorf("term of the base entry %d is %d, %v; want %d", m.base.Index, term, err, m.base.Term)
	}
	got, err := l.Entries(m.base.Index+1, m.last()+1, 1<<40)
	if err != nil {
		return fmt.Errorf("Entries: %w", err)
	}
	if len(got) != len(m.entries) {
		return fmt.Errorf("%d entries, want %d", len(got), len(m.entries))
	}
	for i := range got {
		g, w := got[i], m.entries[i]
		if g.Index != w.Index || g.Term != w.Term || g.Type != w.Type {
			return fmt.Errorf("entry %d has index %d, term %d and type %d, want %d, %d and %d",
				w.Index, g.Index, g.Term, g.Type, w.Index, w.Term, w.Type)
		}
		if !bytes.Equal(g.Data, w.Data) {
			return fmt.Errorf("entry %d has data %.32x, want %.32x", w.Index, g.Data, w.Data)
		}
		if term, err := l.Term(w.Index); err != nil || term != w.Term {
			return fmt.Errorf("term of entry %d is %d, %v; want %d", w.Index, term, err, w.Term)
		}
	}
	return nil
}

func TestAppendReopen(t *testing.T) {
	for _, o := range []Options{smallSegments, {SegmentSize: 16 << 10}, {}} {
		fs := &vfs.Mem{}
		l := mustOpen(t, fs, o)
		var m model
		step := func(bs ...Batch) {
			t.Helper()
			must(t, l.Append(bs...))
			m = m.after(bs...)
			must(t, m.compare(l, false))
		}
		step(Batch{State: State{Term: 1, Vote: 2, Commit: 0}})
		step(Batch{Entries: entries(1, 20, 1, 100), State: State{Term: 1, Vote: 2, Commit: 3}})
		step(Batch{Entries: entries(20, 22, 1, 0)}, Batch{Entries: entries(22, 30, 2, 700), State: State{Term: 2, Vote: 7, Commit: 20}})
		step(Batch{Entries: entries(25, 60, 3, 256)})
		step(Batch{Snapshot: Position{Index: 20, Term: 1}})
		step(Batch{Entries: entries(60, 62, 3, 30_000)})
		must(t, l.TruncateBefore(15))
		m = m.truncated(15)
		must(t, m.compare(l, false))
		step(Batch{Entries: entries(62, 63, 4, 1)})
		must(t, l.Close())
		l = mustOpen(t, fs, o)
		must(t, m.compare(l, false))
		step(Batch{Snapshot: Position{Index: 100, Term: 5}, Reset: true, State: State{Term: 5, Vote: 0, Commit: 100}})
		step(Batch{Entries: entries(101, 103, 5, 10)})
		must(t, l.TruncateBefore(101))
		must(t, m.compare(l, false))
		must(t, l.Close())
		r, err := Verify(fs, "wal")
		must(t, err)
		want := Report{First: 101, Last: 102, State: m.state, Snapshot: m.snapshot}
		if diff := cmp.Diff(want, r, cmpopts.IgnoreFields(Report{}, "Segments")); diff != "" {
			t.Fatalf("Verify returned a wrong report (-want +got):\n%s", diff)
		}
		l = mustOpen(t, fs, o)
		must(t, m.compare(l, false))
		must(t, l.Close())
	}
}

func TestInvalidBatches(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	defer l.Close()
	must(t, l.Append(Batch{Entries: entries(1, 10, 1, 10)}))
	for i, b := range []Batch{
		{Entries: entries(11, 12, 1, 1)},
		{Entries: entries(0, 2, 1, 1)},
		{Entries: append(entries(5, 6, 1, 1), entries(7, 8, 1, 1)...)},
		{Reset: true},
		{Snapshot: Position{Index: 10, Term: 1}},
	} {
		if err := l.Append(b); err == nil || errors.Is(err, ErrFailed) {
			t.Errorf("batch %d: Append returned %v, want an error other than ErrFailed", i, err)
		}
	}
	if err := l.TruncateBefore(3); err != nil || l.FirstIndex() != 1 {
		t.Errorf("TruncateBefore without a snapshot: error %v, first entry %d, want 1", err, l.FirstIndex())
	}
	must(t, l.Append(Batch{Entries: entries(10, 11, 1, 10), Snapshot: Position{Index: 10, Term: 1}}))
	for _, c := range []struct {
		lo, hi uint64
		want   error
	}{{0, 2, ErrCompacted}, {11, 12, ErrUnavailable}, {5, 12, ErrUnavailable}, {5, 5, nil}} {
		if _, err := l.Entries(c.lo, c.hi, 10); !errors.Is(err, c.want) {
			t.Errorf("entries %d to %d: error %v, want %v", c.lo, c.hi, err, c.want)
		}
	}
	if es, err := l.Entries(3, 9, 25); err != nil || len(es) != 2 {
		t.Errorf("%d entries with a limit of 25 bytes, %v; want 2", len(es), err)
	}
	if es, err := l.Entries(3, 9, 0); err != nil || len(es) != 1 {
		t.Errorf("%d entries with a limit of 0 bytes, %v; want 1", len(es), err)
	}
}

func TestVerifyReportsTheEntriesOfASegment(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	must(t, l.Append(Batch{Snapshot: Position{Index: 4, Term: 1}, Reset: true, Entries: entries(5, 10, 1, 10)}))
	must(t, l.Append(Batch{Entries: entries(7, 8, 2, 10)}))
	must(t, l.Close())
	r, err := Verify(fs, "wal")
	must(t, err)
	if s := r.Segments[0]; s.First != 5 || s.Last != 9 {
		t.Errorf("the segment has entries %d to %d, want 5 to 9, which includes the replaced ones", s.First, s.Last)
	}
}

func TestOpenIgnoresFilesThatAreNoSegments(t *testing.T) {
	for _, name := range []string{"0000000000000000.wal", "000000000000000x.wal", "9.wal", "0000000000000001.wal.copy", "0000000000000009"} {
		t.Run(name, func(t *testing.T) {
			fs, _ := stoppedLog(t, smallSegments, true, 3, 100)
			path := filepath.Join("wal", name)
			must(t, fs.WriteFile(path, []byte("other data")))
			wantIntact(t, fs, 3)
			_, err := fs.ReadFile(path)
			must(t, err)
		})
	}
}

func walFiles(t testing.TB, fs vfs.FS) []string {
	t.Helper()
	names, err := fs.ReadDir("wal")
	must(t, err)
	var files []string
	for _, n := range names {
		if _, ok := parseSegmentName(n); ok {
			files = append(files, filepath.Join("wal", n))
		}
	}
	return files
}
