package wal

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Append makes the batches durable, in order, with one write and one fdatasync. It does
// not retain the batches. After ErrNoSpace, the next call must append the same batches,
// because they may be in the log but not durable. After ErrFailed the log accepts no more
// writes. After other errors, nothing was written.
func (l *Log) Append(batches ...Batch) error {
	if err := l.ensureWritable(); err != nil {
		return err
	}
	if l.alreadyAppended {
		l.alreadyAppended = false
		return nil
	}
	size, err := l.validate(batches)
	if size == 0 || err != nil {
		return err
	}
	// Keep one sector free for a truncation record, so that the log can be truncated even on a full
	// disk.
	spare := int64(1)
	if slices.ContainsFunc(batches, func(b Batch) bool { return len(b.Entries) > 0 }) {
		// Keep more sectors spare when appending entries. To truncate these entries later, the log
		// must first have room to record a snapshot.
		spare = 4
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
	var size int64
	base, last := l.index.base.Index, l.index.last
	for i := range batches {
		b := &batches[i]
		if b.Reset {
			if b.Snapshot == (Position{}) {
				return 0, errors.New("wal: a batch with Reset needs a Snapshot")
			}
			base = b.Snapshot.Index
			last = b.Snapshot.Index
			size += maxRecordSize
		}
		for k := range b.Entries {
			e := &b.Entries[k]
			isNext := e.Index == last+1
			replacesEntries := k == 0 && e.Index < last+1 // only the first entry of a batch may do that
			fits := isNext || replacesEntries
			if e.Index <= base || !fits {
				return 0, fmt.Errorf("wal: entry %d is not the next entry after the existing entries %d to %d", e.Index, base+1, last)
			}
			if int64(len(e.Data)) >= math.MaxUint32 {
				return 0, fmt.Errorf("wal: entry %d is too large: %d bytes", e.Index, len(e.Data))
			}
			if k == 0 || e.Term != b.Entries[k-1].Term {
				size += maxRecordSize
			}
			size += int64(len(e.Data)) + recordHeaderSize + 1
			last = e.Index
		}
		if b.Snapshot != (Position{}) {
			if b.Snapshot.Index < base || b.Snapshot.Index > last {
				return 0, fmt.Errorf("wal: snapshot index %d is not in the range of entries %d to %d", b.Snapshot.Index, base+1, last)
			}
			size += maxRecordSize
		}
		if b.State != (State{}) {
			size += maxRecordSize
		}
	}
	return size, nil
}

// beginWrite starts a write, in a new segment if necessary. Pass the payload size in bytes, and the
// number of sectors that must remain free in the segment afterwards.
func (l *Log) beginWrite(size, spare int64) error {
	preparer := l.preparer.Load()
	if err := preparer.failure(); err != nil {
		return l.fail(err)
	}
	// Besides the log entries, a write can contain five control records: begin, base, snapshot,
	// state and commit. This constant is their maximum total size in bytes.
	const fixed = 5 * maxRecordSize
	// Convert the size of the write to sectors. Add one sector to round up, and another because
	// each segment must end with an unwritten sector; see checkLength.
	sectors := (size+fixed)/payloadSize + 2
	seg, sector := l.current, l.current.used.Load()
	if sector+sectors+spare > seg.sectors() || l.isDamaged(seg) {
		take := preparer.take
		if l.isDamaged(seg) { // whatever has damaged this file may have damaged the next one too
			take = preparer.takeIntact
		}
		next, err := take(sectors + spare)
		if vfs.IsNoSpace(err) {
			return fmt.Errorf("%w: %w", ErrNoSpace, err)
		}
		if err != nil {
			return l.fail(err)
		}
		seg = next
		sector = 1
	}
	startsSegment := sector == 1
	l.encoder.seq++
	l.encoder.begin(seg, sector, sectors*sectorSize)
	// The first write of each segment stores Raft's hard state and the snapshot position again, so
	// that the log does not depend on older segments for them.
	if startsSegment || l.baseMoved {
		l.encoder.base(l.index.base, l.index.oldestSegment, l.index.last)
	}
	if startsSegment && l.index.snapshot != (Position{}) {
		l.encoder.snapshot(kindSnapshot, l.index.snapshot)
	}
	if startsSegment && l.index.state != (State{}) {
		l.encoder.state(l.index.state)
	}
	return nil
}

// commitWrite finishes and syncs the current write. Only then does it update l.index, so that no
// reader sees an entry that a crash could lose.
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
	firstSector := e.segment.used.Swap(used)
	e.segment.newestWrite.Store(firstSector)
	l.mu.Lock()
	if e.segment != l.current {
		l.current = e.segment
		l.segments = append(l.segments, e.segment)
	}
	l.index.apply(e.ops)
	l.mu.Unlock()
	l.baseMoved = false
	l.end = endAt(e.segment, e.seq)
	// The file DIR/end records where the log ends, so that Open can detect a deleted last segment.
	// Update that file if this write went to a new or enlarged segment.
	segmentRecorded := l.recorded.Segment == l.end.Segment && l.recorded.Size == l.end.Size
	if !segmentRecorded {
		if err := l.recordEnd(); err != nil {
			return l.fail(err)
		}
	}
	l.preparer.Load().setCurrent(e.segment, (used-e.firstSector)*sectorSize)
	return nil
}

// fail makes the log reject writes. After a failed write or sync, the content of the disk is
// unknown, even if the next sync succeeds.
func (l *Log) fail(err error) error {
	reason := ErrFailed
	if vfs.IsNoSpace(err) {
		// Report a full disk as ErrNoSpace, because the log can recover from this failure; see
		// ensureWritable.
		reason = ErrNoSpace
	}
	l.err = fmt.Errorf("%w: %w", reason, err)
	return l.err
}

// ensureWritable returns nil if the log accepts writes. If an earlier write failed with ErrNoSpace,
// it first reopens the log. Such a failure happens only on copy-on-write file systems.
func (l *Log) ensureWritable() error {
	if errors.Is(l.err, ErrNoSpace) {
		return l.reopen()
	}
	return l.err
}

// reopen reads the files again, as after a crash, because it is unknown which part of the failed
// write is on disk.
func (l *Log) reopen() error {
	oldPreparer := l.preparer.Load()
	cause := l.err
	oldPreparer.diskFull.Store(&cause)
	if err := oldPreparer.close(); err != nil {
		return l.fail(err)
	}
	opened, err := Open(l.fs, l.dir, l.options)
	if err != nil {
		return l.fail(err)
	}
	newPreparer := opened.preparer.Load()
	newPreparer.diskFull.Store(&cause) // until RetryAllocation succeeds
	l.preparer.Store(newPreparer)
	l.current = opened.current
	l.encoder = opened.encoder
	l.baseMoved = false
	l.err = nil

	failedWriteIsComplete := l.failedAppend != 0 && l.failedAppend == l.encoder.seq
	if failedWriteIsComplete {
		l.alreadyAppended = true
	}
	l.failedAppend = 0

	err = l.closeEndFile()
	l.end = opened.end
	l.recorded = opened.recorded
	l.endFile = opened.endFile

	l.mu.Lock()
	oldSegments := l.segments
	opened.index.truncations = l.index.truncations + 1 // makes a running call of Entries start again
	l.index = opened.index
	l.segments = opened.segments
	l.mu.Unlock()
	return releaseAll(err, oldSegments)
}

// TruncateBefore removes the entries with an index less than i, and the segments that
// are no longer needed. i must be at most the snapshot index plus one. If no segment
// was removed, the change is durable only after the next Append.
func (l *Log) TruncateBefore(i uint64) error {
	if err := l.ensureWritable(); err != nil {
		return err
	}
	// The last segment is never removed. If it is damaged, first make an empty write, which starts
	// a new segment, so that the damaged segment is no longer the last one.
	for l.isDamaged(l.current) {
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
		base = Position{Index: i - 1, Term: term}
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
	// Durably record the new start of the log (a base record) before any segment is removed.
	// Otherwise, Open could find a log that needs a removed segment, and would report damage.
	if err := l.beginWrite(0, 0); err != nil {
		return err
	}
	oldest := l.segments[n]
	if !oldest.hasWrites() {
		// The last segment has only an incomplete write, so this write starts a new one. Open skips
		// such a segment at the start of the log, and would then report it as lost.
		oldest = l.encoder.segment
	}
	l.encoder.base(base, oldest.header.number, l.index.last)
	if err := l.commitWrite(); err != nil {
		return err
	}
	n = slices.Index(l.segments, oldest)
	freed := l.segments[:n:n]
	for _, seg := range freed {
		seg.suspect = l.isDamaged(seg)
	}
	l.mu.Lock()
	l.segments = append([]*segment(nil), l.segments[n:]...)
	l.mu.Unlock()
	if err := l.preparer.Load().discard(freed); err != nil {
		return l.fail(err)
	}
	return nil
}
