package wal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/crashpoint"
	"github.com/concord-kv/concord/test/harness/need"
)

// randomCalls makes random calls to a log and tracks its expected content.
type randomCalls struct {
	rng     *rand.Rand
	log     *Log
	model   model // expected content after the last successful call
	pending model // expected content if the current call succeeds; equal to model between calls
}

// step makes one random call and returns its error.
func (s *randomCalls) step() error {
	rng, m := s.rng, &s.model
	if rng.IntN(6) == 0 && m.snapshot.Index > m.base.Index {
		i := m.base.Index + 1 + rng.Uint64N(m.snapshot.Index-m.base.Index+1)
		s.pending = m.truncated(i)
		return s.finish(func() error { return s.log.TruncateBefore(i) })
	}
	var batches []Batch
	s.pending = *m
	for range 1 + rng.IntN(3) {
		b := s.randomBatch(&s.pending)
		batches = append(batches, b)
		s.pending = s.pending.after(b)
	}
	return s.finish(func() error { return s.log.Append(batches...) })
}

// finish repeats a call until there is space.
func (s *randomCalls) finish(call func() error) error {
	err := call()
	for errors.Is(err, ErrNoSpace) {
		s.log.RetryAllocation()
		err = call()
	}
	if err == nil {
		s.model = s.pending
	}
	return err
}

func (s *randomCalls) randomBatch(m *model) Batch {
	rng := s.rng
	term := m.state.Term
	b := Batch{}
	if rng.IntN(3) == 0 {
		term += rng.Uint64N(2) + 1
		b.State = State{Term: term, Vote: rng.Uint64N(5), Commit: m.snapshot.Index}
	}
	if rng.IntN(20) == 0 {
		b.Reset = true
		b.Snapshot = Position{Index: m.last() + rng.Uint64N(10), Term: term}
		if b.Snapshot.Index == 0 {
			b.Snapshot.Index = 1
		}
		return b
	}
	if rng.IntN(8) > 0 {
		first := m.last() + 1
		if lowest := max(m.base.Index, m.snapshot.Index) + 1; rng.IntN(4) == 0 && lowest < first {
			first = lowest + rng.Uint64N(first-lowest)
		}
		size := [...]int{0, 20, 200, 600, 3000}[rng.IntN(5)]
		b.Entries = entries(first, first+1+rng.Uint64N(4), term, size)
	}
	if n := uint64(len(m.entries)); rng.IntN(4) == 0 && n > 0 && len(b.Entries) == 0 {
		e := m.entries[rng.Uint64N(n)]
		if e.Index > m.snapshot.Index {
			b.Snapshot = Position{Index: e.Index, Term: e.Term}
		}
	}
	return b
}

// restart opens the log after a crash. The log must contain the acknowledged writes,
// and may contain the interrupted one.
func (s *randomCalls) restart(fs vfs.FS, o Options) error {
	l, err := Open(fs, "wal", o)
	for vfs.IsNoSpace(err) {
		l, err = Open(fs, "wal", o)
	}
	if err != nil {
		return err
	}
	s.log = l
	err = s.pending.compare(l, true)
	if err == nil {
		s.model = s.pending
		return nil
	}
	if e := s.model.compare(l, true); e != nil {
		return fmt.Errorf("the log matches neither the acknowledged writes (%w) nor the interrupted write (%w)", e, err)
	}
	s.pending = s.model
	return nil
}

// TestRandomCrashes repeatedly stops the machine or the process at a random operation,
// including those of Open and Close. In half of the runs, operations also fail because the disk
// is full, as on a copy-on-write file system.
func TestRandomCrashes(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for seed := range uint64(500) {
		if err := runCrashes(seed); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func runCrashes(seed uint64) error {
	rng := rand.New(rand.NewPCG(seed, 5))
	o := Options{SegmentSize: 2048 << rng.IntN(5), Synchronous: true, Reserve: int64(rng.IntN(3)-1) * 4096}
	power := errors.New("power")
	left := -1
	fs := &vfs.Mem{}
	fs.Hook = func(op vfs.Op) error {
		left--
		if left < 0 {
			if op.Kind == vfs.OpWrite && rng.IntN(2) == 0 {
				return &vfs.ShortWrite{N: int(rng.Int64N(op.Len + 1)), Err: power}
			}
			return power
		}
		switch op.Kind {
		case vfs.OpWrite, vfs.OpSync, vfs.OpAllocate, vfs.OpSyncDir:
			if seed%2 == 1 && rng.IntN(30) == 0 {
				if op.Kind == vfs.OpWrite {
					return &vfs.ShortWrite{N: int(rng.Int64N(op.Len)), Err: syscall.EDQUOT}
				}
				return syscall.ENOSPC
			}
		}
		return nil
	}
	s := &randomCalls{rng: rng}
	for range 12 {
		left = rng.IntN(120)
		if rng.IntN(4) == 0 {
			left = rng.IntN(15)
		}
		err := s.restart(fs, o)
		for err == nil {
			err = s.step()
			if err == nil && rng.IntN(10) == 0 {
				err = s.model.compare(s.log, true)
			}
			if err == nil && rng.IntN(30) == 0 {
				err = s.log.Close()
				if err == nil {
					err = s.restart(fs, o)
				}
			}
		}
		if !errors.Is(err, power) {
			return err
		}
		if rng.IntN(3) == 0 {
			fs.Kill()
		} else {
			fs.Crash(rng)
		}
	}
	left = 1 << 30
	return s.restart(fs, o)
}

// TestErrorAtEachOperation checks that the log either reports that nothing was written, or accepts
// no more writes. After a power failure, all acknowledged writes must exist.
func TestErrorAtEachOperation(t *testing.T) {
	need.Long(t)
	t.Parallel()
	o := Options{SegmentSize: 4096, Synchronous: true}
	crashpoint.Each(t, 300, func(t *testing.T, disk *crashpoint.Disk) {
		disk.FullFor = 20 // randomCalls repeats a call until there is space
		s := &randomCalls{rng: rand.New(rand.NewPCG(9, 9))}
		disk.Interrupt(func() {
			err := s.restart(disk, o)
			for i := 0; i < 45 && err == nil; i++ {
				err = s.step()
			}
			if err == nil {
				err = s.log.Prepare() // returns errors of the background work after the last call
			}
			readWasRepeated := err == nil && disk.FailsOneRead()
			if !readWasRepeated {
				checkFailedLog(t, s.log, err, disk.Injected())
			}
		})
		if disk.Rand.IntN(2) == 0 { // first restart only the process, which then reads the page cache
			must(t, s.restart(disk, o))
		}
		disk.Crash(disk.Rand)
		must(t, s.restart(disk, o))
	})
}

// checkFailedLog checks a log whose last call has returned err, after the file system has returned
// cause.
func checkFailedLog(t *testing.T, l *Log, err, cause error) {
	t.Helper()
	usable := err == nil || errors.Is(err, ErrNoSpace)
	if usable && vfs.IsNoSpace(cause) {
		return
	}
	if !errors.Is(err, cause) {
		t.Fatalf("got the error %v, want %v", err, cause)
	}
	if err == nil || l == nil {
		return
	}
	if !errors.Is(err, ErrFailed) {
		t.Fatalf("got the error %v, want ErrFailed", err)
	}
	for range 3 {
		if err := l.Append(Batch{State: State{Term: 1 << 40, Vote: 1, Commit: 1}}); !errors.Is(err, ErrFailed) || !errors.Is(err, cause) {
			t.Fatalf("Append after a failure returned %v, want ErrFailed and the cause", err)
		}
	}
	if err := l.Prepare(); !errors.Is(err, ErrFailed) {
		t.Fatalf("Prepare after a failure returned %v, want ErrFailed", err)
	}
}

// TestFullDisk fills the disk. The log must report it early, use the prepared space,
// return ErrNoSpace without other effects, and continue when space is available.
func TestFullDisk(t *testing.T) {
	for _, o := range []Options{
		{SegmentSize: 64 << 10, Reserve: 32 << 10, Synchronous: true},
		{SegmentSize: 64 << 10, Reserve: 32 << 10},
	} {
		fs := &vfs.Mem{Capacity: 1 << 20}
		l := mustOpen(t, fs, o)
		var m model
		reportedAt := int64(-1)
		for {
			b := Batch{Entries: entries(m.last()+1, m.last()+3, 1, 2000)}
			err := l.Append(b)
			if errors.Is(err, ErrNoSpace) {
				break
			}
			must(t, err)
			m = m.after(b)
			if reportedAt < 0 && l.DiskFull() {
				reportedAt = l.Size()
			}
		}
		// The background goroutine may report it late, because appends are fast here.
		if spare := l.Size() - reportedAt; reportedAt < 0 || o.Synchronous && spare < 64<<10 {
			t.Errorf("DiskFull was first reported at %d of %d bytes", reportedAt, l.Size())
		}
		if err := l.Prepare(); !errors.Is(err, ErrNoSpace) {
			t.Errorf("Prepare on a full disk returned %v, want ErrNoSpace", err)
		}
		// A snapshot must still be recordable, because it allows to free space.
		mark := Batch{Snapshot: Position{Index: m.last() - 3, Term: 1}}
		must(t, l.Append(mark))
		m = m.after(mark)
		must(t, l.TruncateBefore(m.last()-5))
		m = m.truncated(m.last() - 5)
		must(t, l.Prepare())
		if l.DiskFull() {
			t.Error("DiskFull is still set after segments were removed")
		}
		must(t, l.Append(Batch{Entries: entries(m.last()+1, m.last()+3, 1, 20_000)}))
		m = m.after(Batch{Entries: entries(m.last()+1, m.last()+3, 1, 20_000)})
		must(t, m.compare(l, false))
		must(t, l.Close())
		fs.Crash(rand.New(rand.NewPCG(1, 1)))
		l = mustOpen(t, fs, o)
		must(t, m.compare(l, false))
		must(t, l.Close())
	}
}

// TestPrepareAfterFullDisk checks that the log prepares segments in the background again when a
// full disk has space. Otherwise, every new segment would delay an Append.
func TestPrepareAfterFullDisk(t *testing.T) {
	fs := &vfs.Mem{Capacity: 512 << 10}
	l := mustOpen(t, fs, Options{SegmentSize: 64 << 10, Reserve: 32 << 10})
	defer l.Close()
	var b Batch
	var err error
	for err == nil {
		b.Entries = entries(l.LastIndex()+1, l.LastIndex()+3, 1, 2000)
		err = l.Append(b)
	}
	if !errors.Is(err, ErrNoSpace) {
		t.Fatal(err)
	}
	fs.Resize(8 << 20)
	l.RetryAllocation()
	must(t, l.Append(b)) // uses the segment that RetryAllocation has prepared
	p := l.preparer.Load()
	prepared := func() bool { p.mu.Lock(); defer p.mu.Unlock(); return len(p.ready) > 0 }
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for !prepared() { // if this never ends, the time limit of the test applies
		<-tick.C
	}
}

// Prepare tries to create the next segment and the reserve file immediately. It returns
// ErrNoSpace while the disk is full.
func (l *Log) Prepare() error {
	if err := l.ensureWritable(); err != nil {
		return err
	}
	p := l.preparer.Load()
	p.retry()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.err != nil:
		return l.fail(p.err)
	case p.blocked:
		return ErrNoSpace
	}
	return nil
}

// TestNoFileDescriptors checks that the log waits for a file descriptor as it waits for disk space.
func TestNoFileDescriptors(t *testing.T) {
	var none atomic.Bool
	fs := &vfs.Mem{Hook: func(op vfs.Op) error {
		if none.Load() && op.Kind == vfs.OpOpen {
			return syscall.EMFILE
		}
		return nil
	}}
	l := mustOpen(t, fs, Options{SegmentSize: 64 << 10, Reserve: 32 << 10, Synchronous: true})
	none.Store(true)
	var m model
	appendNext := func() error {
		b := Batch{Entries: entries(m.last()+1, m.last()+3, 1, 2000)}
		err := l.Append(b)
		if err == nil {
			m = m.after(b)
		}
		return err
	}
	err := appendNext()
	for err == nil {
		err = appendNext()
	}
	if !errors.Is(err, ErrNoSpace) || !errors.Is(err, syscall.EMFILE) {
		t.Fatalf("Append without file descriptors returned %v, want ErrNoSpace and the cause", err)
	}
	none.Store(false)
	must(t, l.Prepare())
	must(t, appendNext())
	must(t, m.compare(l, false))
	must(t, l.Close())
}

// A power failure interrupts the first write of a segment. The first call after the restart frees
// all older segments.
func TestLogOpensAfterTruncationThatFollowsAnIncompleteWrite(t *testing.T) {
	fs, o := &vfs.Mem{}, Options{SegmentSize: 8 << 10, Synchronous: true}
	l := mustOpen(t, fs, o)
	must(t, l.Append(Batch{
		Entries: entries(1, 6, 1, 900), State: State{Term: 1, Vote: 1, Commit: 5}, Snapshot: Position{Index: 5, Term: 1},
	}))
	must(t, l.Append(Batch{Entries: entries(6, 8, 1, 1500)})) // starts segment 2
	must(t, l.Close())
	b, err := fs.ReadFile(segmentPath("wal", 2))
	must(t, err)
	must(t, fs.Remove("wal/end"))       // after a real crash, it does not record this write
	clear(b[sectorSize : 2*sectorSize]) // this sector has not reached the disk
	must(t, fs.WriteFile(segmentPath("wal", 2), b))
	l = mustOpen(t, fs, o)
	if l.LastIndex() != 5 {
		t.Fatalf("the log ends at %d", l.LastIndex())
	}
	must(t, l.TruncateBefore(6))
	must(t, l.Close())
	l, err = Open(fs, "wal", o)
	must(t, err)
	must(t, l.Close())
}

// On a copy-on-write file system, a write to allocated blocks can fail because the disk is full.
func TestAppendCanBeRepeatedAfterWriteWithoutSpace(t *testing.T) {
	for _, failing := range []vfs.OpKind{vfs.OpWrite, vfs.OpSync} {
		fs := &vfs.Mem{}
		l := mustOpen(t, fs, smallSegments)
		appendEach(t, l, 3, 100)
		fs.Hook = func(op vfs.Op) error {
			if op.Kind == failing {
				return syscall.ENOSPC
			}
			return nil
		}
		b := Batch{Entries: entries(4, 6, 1, 100)}
		if err := l.Append(b); !errors.Is(err, ErrNoSpace) {
			t.Fatalf("%v without space: Append returned %v, want ErrNoSpace", failing, err)
		}
		fs.Hook = nil
		must(t, l.Append(b))
		must(t, l.Close())
		fs.LoseUnsynced()
		wantIntact(t, fs, 5)
	}
}
