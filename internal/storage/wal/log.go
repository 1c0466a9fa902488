package wal

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Log is an open log. Append, TruncateBefore and Close must not be called concurrently with each
// other. All other methods are safe for concurrent use, unless their comment states otherwise.
type Log struct {
	// Set by Open, then read only.
	fs          vfs.FS
	dir         string
	options     Options
	readBuffers chan []byte // buffers that Entries reuses

	preparer    atomic.Pointer[preparer] // replaced by recover
	lastDamaged atomic.Uint64            // number of the newest segment in which Check has found damage

	// Owned by the goroutine that calls Append.
	encoder   encoder
	current   *segment // the last one of segments
	err       error    // reason why the log accepts no writes; ErrNoSpace is temporary
	baseMoved bool     // index.base has changed since the last base record
	// failedAppend is the sequence number of a write that failed because the disk was full. The
	// field appended is true if Log.recover has found that this write is nevertheless complete on
	// disk. When the caller then repeats the Append, nothing is written.
	failedAppend uint64
	appended     bool
	lastSync     time.Duration
	end          endRecord // describes the last durable write
	recorded     endRecord // the durable content of endFile
	endFile      vfs.File  // nil if the disk had no space for it

	mu       sync.RWMutex // guards the fields below; only the appending goroutine changes them
	index    entryIndex
	segments []*segment // segments in use, in order
	closed   bool
}

// State returns the hard state.
func (l *Log) State() State {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.index.state
}

// Snapshot returns the position of the last recorded snapshot, or the zero Position.
func (l *Log) Snapshot() Position {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.index.snapshot
}

// FirstIndex returns the index of the first entry, or LastIndex()+1 if the log is empty.
func (l *Log) FirstIndex() uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.index.first()
}

// LastIndex returns the index of the last entry, or FirstIndex()-1 if the log is empty.
func (l *Log) LastIndex() uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.index.last
}

// Term returns the term of entry i. In addition to the entries in the log, i can be FirstIndex()-1
// or the index of the last snapshot. For other indexes, Term returns ErrCompacted or
// ErrUnavailable.
func (l *Log) Term(i uint64) (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.index.term(i)
}

// Size returns the number of bytes that the log uses in its segments.
func (l *Log) Size() int64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	var n int64
	for _, s := range l.segments {
		n += s.used.Load() * sectorSize
	}
	return n
}

// DiskSize returns the number of bytes that all files of the log occupy.
func (l *Log) DiskSize() int64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	n := l.preparer.Load().diskSize()
	for _, s := range l.segments {
		n += s.size
	}
	return n
}

// DiskFull reports whether the disk is full. The log then accepts writes only until its
// prepared segments and the reserve file are full. Meanwhile, the caller should reject
// all requests that do not free space.
func (l *Log) DiskFull() bool { return l.AllocationError() != nil }

// AllocationError returns the reason why DiskFull returns true, or nil if DiskFull returns false.
func (l *Log) AllocationError() error {
	if err := l.preparer.Load().diskFull.Load(); err != nil {
		return *err
	}
	return nil
}

// RetryAllocation tries again to prepare the next segment and the reserve file. Afterwards,
// DiskFull reports whether the disk is still full. If the attempt fails for another reason, the
// next Append fails too. If Options.Synchronous is set, RetryAllocation must not be called
// concurrently with other methods.
func (l *Log) RetryAllocation() { l.preparer.Load().retry() }

// LastSyncDuration returns the duration of the last write's fdatasync. Only the
// goroutine that calls Append may call it.
func (l *Log) LastSyncDuration() time.Duration { return l.lastSync }

// Append makes the batches durable, in order, with one write and one fdatasync. It does
// not retain the batches. After ErrNoSpace, the next call must append the same batches,
// because they may be in the log but not durable. After ErrFailed the log accepts no more
// writes. After other errors, nothing was written.
func (l *Log) Append(batches ...Batch) error {
	if err := l.recover(); err != nil {
		return err
	}
	if l.appended {
		l.appended = false
		return nil
	}
	size, err := l.validate(batches)
	if size == 0 || err != nil {
		return err
	}
	spare := int64(1) // for TruncateBefore
	if slices.ContainsFunc(batches, func(b Batch) bool { return len(b.Entries) > 0 }) {
		spare = 4 // also for the position of a snapshot, without which TruncateBefore cannot free space
	}
	if err := l.beginWrite(size, spare); err != nil {
		return err
	}
	last := l.index.last
	for i := range batches {
		b := &batches[i]
		if b.Reset {
			l.encoder.snapshot(kindReset, b.Snapshot)
			last = b.Snapshot.Index
		}
		l.encoder.entries(b.Entries, last)
		if n := len(b.Entries); n > 0 {
			last = b.Entries[n-1].Index
		}
		if b.Snapshot != (Position{}) && !b.Reset {
			l.encoder.snapshot(kindSnapshot, b.Snapshot)
		}
		if b.State != (State{}) {
			l.encoder.state(b.State)
		}
	}
	err = l.commitWrite()
	if errors.Is(err, ErrNoSpace) {
		l.failedAppend = l.encoder.seq
	}
	return err
}

// validate checks the batches against the content of the log. It returns the maximum
// payload size of the write in bytes, or 0 if the batches change nothing.
func (l *Log) validate(batches []Batch) (int64, error) {
	const fixed = recordHeaderSize + maxBodySize
	var size int64
	base, last := l.index.base.Index, l.index.last
	for i := range batches {
		b := &batches[i]
		if b.Reset {
			if b.Snapshot == (Position{}) {
				return 0, errors.New("wal: a batch with Reset needs a Snapshot")
			}
			base, last = b.Snapshot.Index, b.Snapshot.Index
			size += fixed
		}
		for k := range b.Entries {
			e := &b.Entries[k]
			if e.Index <= base || e.Index > last+1 || k > 0 && e.Index != last+1 {
				return 0, fmt.Errorf("wal: entry %d is not the next entry after the existing entries %d to %d", e.Index, base+1, last)
			}
			if int64(len(e.Data)) >= math.MaxUint32 {
				return 0, fmt.Errorf("wal: entry %d is too large: %d bytes", e.Index, len(e.Data))
			}
			if k == 0 || e.Term != b.Entries[k-1].Term {
				size += fixed
			}
			size += int64(len(e.Data)) + recordHeaderSize + 1
			last = e.Index
		}
		if b.Snapshot != (Position{}) {
			if b.Snapshot.Index < base || b.Snapshot.Index > last {
				return 0, fmt.Errorf("wal: snapshot index %d is not in the range of entries %d to %d", b.Snapshot.Index, base+1, last)
			}
			size += fixed
		}
		if b.State != (State{}) {
			size += fixed
		}
	}
	return size, nil
}

// beginWrite starts a write whose payload has the given size in bytes. The argument spare is the
// number of sectors that must remain free in the segment after the write. If the current segment
// has too little space, beginWrite switches to a new one.
func (l *Log) beginWrite(size, spare int64) error {
	preparer := l.preparer.Load()
	if err := preparer.failure(); err != nil {
		return l.fail(err)
	}
	// Each write can contain one record of each of the kinds begin, base, snapshot, state and
	// commit. This constant is their maximum total size in bytes.
	const fixed = 5 * (recordHeaderSize + maxBodySize)
	// One sector more than the write needs, because checkLength expects an unwritten sector at the end of a segment.
	sectors := (size+fixed)/payloadSize + 2
	seg, sector := l.current, l.current.used.Load()
	if sector+sectors+spare > seg.sectors() || l.isDamaged(seg) {
		next, err := preparer.take(sectors + spare)
		if vfs.IsNoSpace(err) {
			return fmt.Errorf("%w: %w", ErrNoSpace, err)
		}
		if err != nil {
			return l.fail(err)
		}
		seg, sector = next, 1
	}
	fresh := sector == 1
	l.encoder.seq++
	l.encoder.begin(seg, sector, sectors*sectorSize)
	// The first write of each segment stores Raft's hard state and the snapshot position again, so
	// that the log does not depend on older segments for them.
	if fresh || l.baseMoved {
		l.encoder.base(l.index.base, l.index.oldestSegment, l.index.last)
	}
	if fresh && l.index.snapshot != (Position{}) {
		l.encoder.snapshot(kindSnapshot, l.index.snapshot)
	}
	if fresh && l.index.state != (State{}) {
		l.encoder.state(l.index.state)
	}
	return nil
}

// commitWrite finishes and syncs the current write, and then updates l.index.
func (l *Log) commitWrite() error {
	e := &l.encoder
	used, err := e.finish()
	if err != nil {
		return l.fail(err)
	}
	began := time.Now()
	if err := e.segment.file.Sync(); err != nil {
		return l.fail(err)
	}
	l.lastSync = time.Since(began)
	e.segment.lastLocation = e.lastLocation
	e.segment.newest.Store(e.segment.used.Swap(used))
	l.mu.Lock()
	if e.segment != l.current {
		l.current = e.segment
		l.segments = append(l.segments, e.segment)
	}
	l.index.apply(e.ops)
	l.mu.Unlock()
	l.baseMoved = false
	l.end = endAt(e.segment, e.seq)
	// Without a record of the new segment, its deletion would look like a log that ends in the previous one.
	segmentRecorded := l.recorded.Segment == l.end.Segment && l.recorded.Size == l.end.Size
	if !segmentRecorded {
		if err := l.recordEnd(); err != nil {
			return l.fail(err)
		}
	}
	l.preparer.Load().setCurrent(e.segment, (used-e.firstSector)*sectorSize)
	return nil
}

// fail makes the log reject all further writes. This is necessary because the content of the disk
// is unknown after a failed write or sync, even if the next sync succeeds. If the cause was a full
// disk, the next call of Log.recover makes the log usable again.
func (l *Log) fail(err error) error {
	reason := ErrFailed
	if vfs.IsNoSpace(err) {
		reason = ErrNoSpace
	}
	l.err = fmt.Errorf("%w: %w", reason, err)
	return l.err
}

// recover returns nil if the log accepts writes. If an earlier write failed with ErrNoSpace, this
// method first reopens the log. Such a failure happens only on copy-on-write file systems.
func (l *Log) recover() error {
	if !errors.Is(l.err, ErrNoSpace) {
		return l.err
	}
	old := l.preparer.Load()
	cause := l.err
	old.diskFull.Store(&cause)
	if err := old.close(); err != nil {
		return l.fail(err)
	}
	n, err := Open(l.fs, l.dir, l.options)
	if err != nil {
		return l.fail(err)
	}
	next := n.preparer.Load()
	next.diskFull.Store(&cause) // until RetryAllocation succeeds
	l.preparer.Store(next)
	l.current, l.encoder, l.baseMoved, l.err = n.current, n.encoder, false, nil
	l.appended = l.appended || l.failedAppend != 0 && l.failedAppend == l.encoder.seq
	l.failedAppend = 0
	err = l.closeEndFile()
	l.end, l.recorded, l.endFile = n.end, n.recorded, n.endFile
	l.mu.Lock()
	segments := l.segments
	n.index.truncations = l.index.truncations + 1
	l.index, l.segments = n.index, n.segments
	l.mu.Unlock()
	for _, s := range segments {
		_, e := s.release()
		err = errors.Join(err, e)
	}
	return err
}

// TruncateBefore removes the entries with an index less than i, and the segments that
// are no longer needed. i must be at most the snapshot index plus one. If no segment
// was removed, the change is durable only after the next Append.
func (l *Log) TruncateBefore(i uint64) error {
	if err := l.recover(); err != nil {
		return err
	}
	for l.isDamaged(l.current) { // the last segment is never removed
		if err := l.beginWrite(0, 1); err != nil {
			return err
		}
		if err := l.commitWrite(); err != nil {
			return err
		}
	}
	i = min(i, l.index.snapshot.Index+1)
	base := l.index.base
	if i > l.index.first() {
		term, err := l.index.term(i - 1)
		if err != nil {
			return err
		}
		base = Position{i - 1, term}
	}
	n := l.index.countRemovable(l.segments, base.Index+1)
	if n == 0 {
		if base != l.index.base {
			l.mu.Lock()
			l.index.dropThrough(base)
			l.mu.Unlock()
			l.baseMoved = true
		}
		return nil
	}
	freed := l.segments[:n:n]
	for _, seg := range freed {
		seg.suspect = l.isDamaged(seg)
	}
	if err := l.beginWrite(0, 0); err != nil {
		return err
	}
	l.encoder.base(base, l.segments[n].header.number, l.index.last)
	if err := l.commitWrite(); err != nil {
		return err
	}
	l.mu.Lock()
	l.segments = append([]*segment(nil), l.segments[n:]...)
	l.mu.Unlock()
	if err := l.preparer.Load().discard(freed); err != nil {
		return l.fail(err)
	}
	return nil
}

// Close records the end of the log, unless the log has failed, and closes it. The next Open then reports any missing write.
func (l *Log) Close() error {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil
	}
	l.closed = true
	segs := l.segments
	l.segments = nil
	l.mu.Unlock()
	var err error
	if l.err == nil || errors.Is(l.err, ErrNoSpace) {
		l.err = ErrClosed
		err = l.recordEnd()
	}
	return errors.Join(err, l.closeFiles(segs))
}

func (l *Log) closeFiles(segs []*segment) error {
	err := errors.Join(l.preparer.Load().close(), l.closeEndFile())
	for _, s := range segs {
		_, e := s.release()
		err = errors.Join(err, e)
	}
	return err
}
