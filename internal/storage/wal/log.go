package wal

import (
	"errors"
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

	preparer    atomic.Pointer[preparer] // replaced by reopen
	lastDamaged atomic.Uint64            // number of the newest segment in which Check has found damage

	// Owned by the goroutine that calls Append.
	encoder   encoder
	current   *segment // the last one of segments
	err       error    // reason why the log accepts no writes; ErrNoSpace is temporary
	baseMoved bool     // index.base has changed since the last base record
	// failedAppend is the sequence number of the log write that failed because the disk was full; 0
	// means none.
	failedAppend uint64
	// alreadyAppended is true if an Append has failed, but its data turned out to be complete on
	// disk when the log was reopened. The caller's retry of that Append then writes nothing.
	alreadyAppended bool
	lastSync        time.Duration
	end             endRecord // describes the last durable write
	recorded        endRecord // the durable content of endFile
	endFile         vfs.File  // nil if the disk had no space for it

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

// SegmentNumbers returns the numbers of the oldest segment and of the one that is being written.
// Both are 0 if there is none.
func (l *Log) SegmentNumbers() (oldest, current uint64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if len(l.segments) == 0 {
		return 0, 0
	}
	return l.segments[0].header.number, l.segments[len(l.segments)-1].header.number
}

// DiskFull reports whether the disk is full. The log can then write only into the space that it has
// preallocated: its prepared segments and its reserve file. Meanwhile, the caller should reject all
// requests that do not free space.
func (l *Log) DiskFull() bool { return l.AllocationError() != nil }

// AllocationError returns the reason why DiskFull returns true, or nil if DiskFull returns false.
func (l *Log) AllocationError() error {
	if err := l.preparer.Load().diskFull.Load(); err != nil {
		return *err
	}
	return nil
}

// RetryAllocation tries again to allocate disk space for the log. Afterwards, DiskFull tells
// whether the disk is still full. Any other error is reported by the next Append.
//
// With Options.Synchronous, do not call it concurrently with other methods.
func (l *Log) RetryAllocation() { l.preparer.Load().retry() }

// LastSyncDuration returns the duration of the last write's fdatasync. Only the
// goroutine that calls Append may call it.
func (l *Log) LastSyncDuration() time.Duration { return l.lastSync }

// Close closes the log. Unless the log has failed, Close first saves the position of the last
// write. The next Open uses this position to detect lost writes.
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
	return releaseAll(err, segs)
}
