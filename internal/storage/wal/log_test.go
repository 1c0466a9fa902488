package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// TestOSFileSystem makes random calls on the operating system's file system, with the
// background goroutine, and reopens the log several times.
func TestOSFileSystem(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "wal")
	o := Options{SegmentSize: 64 << 10}
	s := &randomCalls{rng: rand.New(rand.NewPCG(4, 4))}
	for range 10 {
		var err error
		s.log, err = Open(vfs.OS(), dir, o)
		must(t, err)
		must(t, s.model.compare(s.log, true))
		for range 40 {
			must(t, s.step())
		}
		must(t, s.model.compare(s.log, false))
		must(t, s.log.Close())
		must(t, s.log.Close())
		if err := s.log.Append(Batch{State: State{Term: 1, Vote: 1, Commit: 1}}); !errors.Is(err, ErrClosed) {
			t.Fatalf("got error %v, want %v", err, ErrClosed)
		}
	}
	r, err := Verify(vfs.OS(), dir)
	must(t, err)
	if r.Last != s.model.last() || r.State != s.model.state {
		t.Fatalf("Verify reports %+v, want last index %d and state %+v", r, s.model.last(), s.model.state)
	}
	names, err := os.ReadDir(dir)
	must(t, err)
	for _, e := range names {
		info, err := e.Info()
		must(t, err)
		if info.Mode().Perm() != 0o600 {
			t.Errorf("%s has mode %v, want 0600", e.Name(), info.Mode())
		}
	}
}

// TestConcurrentReaders reads while entries are appended, replaced and truncated. Each
// entry must have the data of its index and term, terms must not decrease, and removed
// entries must not be returned.
func TestConcurrentReaders(t *testing.T) {
	o := Options{SegmentSize: 32 << 10}
	l := mustOpen(t, &vfs.Mem{}, o)
	stop := make(chan struct{})
	var wg sync.WaitGroup
	var reads atomic.Int64
	for k := range uint64(4) {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(k, 0))
			for {
				select {
				case <-stop:
					return
				default:
				}
				if err := readRandomRange(l, rng); err != nil {
					t.Error(err)
					reads.Add(1 << 30) // ends the loop below
					return
				}
				reads.Add(1)
			}
		})
	}
	rng := rand.New(rand.NewPCG(7, 7))
	last, term := uint64(0), uint64(1)
	for i := 0; i < 1500 || reads.Load() < 3000; i++ {
		first := last + 1
		if rng.IntN(5) == 0 {
			term++
			if low := l.Snapshot().Index + 1; low < first {
				first = low + rng.Uint64N(first-low)
			}
		}
		b := Batch{Entries: entries(first, first+1+rng.Uint64N(8), term, 16+rng.IntN(600))}
		last = b.Entries[len(b.Entries)-1].Index
		must(t, l.Append(b))
		if rng.IntN(30) == 0 {
			term, err := l.Term(last)
			must(t, err)
			must(t, l.Append(Batch{Snapshot: Position{Index: last, Term: term}}))
			must(t, l.TruncateBefore(last-min(last-1, 50)))
		}
	}
	close(stop)
	wg.Wait()
	must(t, l.Close())
	if _, err := l.Entries(last, last+1, 1); !errors.Is(err, ErrClosed) {
		t.Errorf("got error %v, want %v", err, ErrClosed)
	}
}

func readRandomRange(l *Log, rng *rand.Rand) error {
	first, last := l.FirstIndex(), l.LastIndex()
	if last <= first {
		return nil
	}
	lo := first + rng.Uint64N(last-first+1)
	es, err := l.Entries(lo, last+1, 1<<14)
	if errors.Is(err, ErrCompacted) || errors.Is(err, ErrUnavailable) {
		return nil
	}
	if err != nil {
		return err
	}
	for i, e := range es {
		if e.Index != lo+uint64(i) || i > 0 && e.Term < es[i-1].Term {
			return fmt.Errorf("read from %d: position %d has entry %d of term %d", lo, i, e.Index, e.Term)
		}
		if binary.LittleEndian.Uint64(e.Data) != e.Index || binary.LittleEndian.Uint64(e.Data[8:]) != e.Term {
			return fmt.Errorf("entry %d of term %d has the data of a different entry", e.Index, e.Term)
		}
	}
	return nil
}

// Otherwise, a read across segments would never end while the log is busy.
func TestNewEntriesDoNotRestartARead(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, smallSegments)
	defer l.Close()
	appendEach(t, l, 20, 100) // two segments
	const limit = 50
	reads := 0
	fs.Hook = func(op vfs.Op) error {
		if op.Kind == vfs.OpRead && reads < limit {
			reads++
			appendEach(t, l, 1, 100)
		}
		return nil
	}
	got, err := l.Entries(1, 21, 1<<20)
	must(t, err)
	if len(got) != 20 || reads == limit {
		t.Errorf("got %d entries after %d reads, want 20 entries after a few reads", len(got), reads)
	}
}

// A removed segment occupies disk space until its file is closed.
func TestUnusedSegmentsAreClosed(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	isOpen := func(seg *segment) bool {
		_, err := seg.file.ReadAt(make([]byte, 1), 0)
		return err == nil
	}
	first := l.current
	appendEach(t, l, 20, 100)
	_, err := l.Entries(1, 21, 1<<20)
	must(t, err)
	must(t, l.Append(Batch{Snapshot: Position{Index: 20, Term: 1}}))
	must(t, l.TruncateBefore(21))
	if isOpen(first) {
		t.Error("a removed segment is still open")
	}
	must(t, l.Close())
	if isOpen(l.current) {
		t.Error("the last segment is still open after Close")
	}
}

// TestAppendAllocations checks that the number of allocations does not depend on the
// number of entries.
func TestAppendAllocations(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, Options{SegmentSize: 16 << 20, Synchronous: true})
	defer l.Close()
	payload := make([]byte, 256) // vfs.Mem allocates no memory for zeros
	es := make([]Entry, 1000)
	next := uint64(1)
	n := testing.AllocsPerRun(20, func() {
		for i := range es {
			es[i] = Entry{Index: next, Term: 1, Data: payload}
			next++
		}
		if err := l.Append(Batch{Entries: es}); err != nil {
			t.Error(err)
		}
	})
	if n > 100 { // allocations of vfs.Mem and of the index
		t.Errorf("%v allocations for 1,000 entries, want at most 100", n)
	}
}

// TestLargeBatch appends a batch that is larger than a segment and than the write
// buffer.
func TestLargeBatch(t *testing.T) {
	fs := &vfs.Mem{}
	l := mustOpen(t, fs, Options{SegmentSize: 64 << 10})
	var m model
	for i, size := range []int{100, 9 << 20, 100, 70 << 10, 100} {
		b := Batch{Entries: entries(uint64(i+1), uint64(i+2), 1, size)}
		must(t, l.Append(b))
		m = m.after(b)
	}
	must(t, m.compare(l, false))
	must(t, l.Close())
	fs.Crash(rand.New(rand.NewPCG(1, 1)))
	l = mustOpen(t, fs, Options{SegmentSize: 64 << 10})
	must(t, m.compare(l, false))
	must(t, l.Close())
}

func TestBatchThatFitsStaysInTheSegment(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	defer l.Close()
	before := l.DiskSize()
	must(t, l.Append(Batch{Entries: entries(1, 501, 1, 1)})) // half of a segment
	if after := l.DiskSize(); after != before {
		t.Errorf("the files have grown from %d to %d bytes", before, after)
	}
}

func TestLaterWritesOfASegmentDoNotRepeatTheState(t *testing.T) {
	l := mustOpen(t, &vfs.Mem{}, smallSegments)
	defer l.Close()
	must(t, l.Append(Batch{Entries: entries(1, 2, 1, 10), State: State{Term: 1}, Snapshot: Position{Index: 1, Term: 1}}))
	overhead := 0
	for _, kind := range []byte{kindBegin, kindPosition, kindEntry, kindCommit} {
		overhead += recordHeaderSize + int(bodySize[kind])
	}
	before := l.Size()
	must(t, l.Append(Batch{Entries: entries(2, 3, 1, payloadSize-overhead)}))
	if used := l.Size() - before; used != sectorSize {
		t.Errorf("an entry that fills one sector uses %d bytes", used)
	}
}

// FuzzRecover opens a segment with two writes of arbitrary records, whose checksums and
// chains are valid, followed by arbitrary bytes. Open must not panic. If it succeeds,
// all entries must be readable.
func FuzzRecover(f *testing.F) {
	var e encoder
	records := func(fill func()) []byte {
		seg := newSegment(header{key: 1}, "", nil, 1<<20)
		e.seq, e.chain = 1, 0
		e.begin(seg, 1, 0)
		from := e.filled
		fill()
		return append([]byte(nil), e.buf[from:e.filled]...)
	}
	first := records(func() {
		e.base(Position{}, 1, 0)
		e.entries(entries(1, 5, 1, 40), 0)
		e.state(State{Term: 1, Vote: 2, Commit: 3})
	})
	for _, second := range [][]byte{
		records(func() { e.entries(entries(3, 6, 2, 30), 4); e.snapshot(kindSnapshot, Position{Index: 3, Term: 2}) }),
		records(func() { e.snapshot(kindReset, Position{Index: 9, Term: 2}); e.entries(entries(10, 12, 2, 30), 9) }),
		records(func() { e.base(Position{Index: 2, Term: 1}, 1, 4) }),
		nil,
	} {
		f.Add(first, second, []byte(nil))
		f.Add(first, second, second)
	}
	f.Fuzz(func(t *testing.T, first, second, rest []byte) {
		if len(first)+len(second)+len(rest) > 64<<10 {
			return
		}
		fs := &vfs.Mem{}
		must(t, fs.MkdirAll("wal"))
		file := buildSegment(t, first, second, rest)
		file = append(file, make([]byte, minSegmentSize-len(file)%sectorSize)...) // a valid length
		must(t, fs.WriteFile(segmentPath("wal", 1), file))
		rep, err := Verify(fs, "wal")
		l, oerr := Open(fs, "wal", smallSegments)
		if (err == nil) != (oerr == nil) {
			t.Fatalf("Verify returned %v, but Open returned %v", err, oerr)
		}
		if err != nil {
			return
		}
		defer l.Close()
		if l.LastIndex() != rep.Last || l.FirstIndex() != rep.First {
			t.Fatalf("the log has entries %d to %d, but Verify reports %+v", l.FirstIndex(), l.LastIndex(), rep)
		}
		es, err := l.Entries(rep.First, rep.Last+1, 1<<30)
		if err != nil || uint64(len(es)) != rep.Last+1-rep.First {
			t.Fatalf("%d entries returned for the range %d to %d: %v", len(es), rep.First, rep.Last, err)
		}
		must(t, l.Append(Batch{Entries: entries(rep.Last+1, rep.Last+2, 9, 10)}))
	})
}

// buildSegment returns the content of a segment with two writes, which contain the
// given records, followed by the bytes of rest.
func buildSegment(t *testing.T, first, second, rest []byte) []byte {
	fs := &vfs.Mem{}
	file, err := fs.OpenFile("f", os.O_RDWR|os.O_CREATE)
	must(t, err)
	head := header{number: 1, log: 2, key: 3}
	var sector [sectorSize]byte
	head.encode(sector[:])
	_, err = file.WriteAt(sector[:], 0)
	must(t, err)
	var e encoder
	seg, next := newSegment(head, "f", file, 1<<20), int64(1)
	for _, records := range [][]byte{first, second} {
		e.seq++
		e.begin(seg, next, 0)
		e.write(records)
		next, err = e.finish()
		must(t, err)
	}
	b, err := fs.ReadFile("f")
	must(t, err)
	return append(b, rest...)
}

// recordingFS remembers each file that it opens.
type recordingFS struct {
	vfs.FS
	opened map[vfs.File]string
}

func (fs recordingFS) OpenFile(name string, flag int) (vfs.File, error) {
	file, err := fs.FS.OpenFile(name, flag)
	if err == nil {
		fs.opened[file] = name
	}
	return file, err
}

func TestCloseLeavesNoFileOpen(t *testing.T) {
	fs := recordingFS{FS: &vfs.Mem{}, opened: map[vfs.File]string{}}
	l := mustOpen(t, fs, smallSegments)
	appendEach(t, l, 20, 100)
	must(t, l.reopen())
	must(t, dropEntries(t, l))
	must(t, l.Close())
	for file, name := range fs.opened {
		if file.Close() == nil {
			t.Errorf("%s is still open", name)
		}
	}
}
