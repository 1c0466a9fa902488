package wal

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/posix"
)

// The functions in this file check the files of an open log. They open each file by its name, as
// the next Open would. Their argument dir is the directory of the log, as a path that does not
// depend on the working directory.

func (l *Log) inUse() []*segment {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.Clone(l.segments)
}

// Detached reports whether the log writes to a file that was deleted, moved, or replaced by a copy.
func (l *Log) Detached(dir string) bool { return lostName(l.findCurrent(dir)) }

// lostName reports whether err, a result of findFile, means that the open file was deleted, moved
// or replaced by another file.
func lostName(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) }

// findFile checks that path still refers to the given open file. It returns fs.ErrExist if path now
// refers to a different file.
func (l *Log) findFile(path string, file vfs.File) error {
	named, err := l.fs.OpenFile(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer named.Close() // only read
	if vfs.Distinct(named, file) {
		return fs.ErrExist
	}
	return nil
}

// findCurrent checks that the file of the newest WAL segment is still in dir, and has not been
// replaced by another file.
func (l *Log) findCurrent(dir string) error {
	segments := l.inUse()
	if len(segments) == 0 {
		return nil
	}
	seg := segments[len(segments)-1]
	err := l.findFile(segmentPath(dir, seg.header.number), seg.file)
	if !slices.Contains(l.inUse(), seg) {
		return nil // the log itself has removed the segment meanwhile
	}
	return err
}

// AbandonDeleted reports whether someone has deleted or moved the current segment file. If so, it
// marks all segments as damaged, so that later writes go to a new file.
func (l *Log) AbandonDeleted(dir string) bool {
	if !errors.Is(l.findCurrent(dir), fs.ErrNotExist) {
		return false
	}
	p := l.preparer.Load()
	p.mu.Lock()
	defer p.mu.Unlock()
	// Mark all segments as damaged, even the preallocated ones. They were probably deleted along
	// with the current segment.
	l.markDamaged(p.nextNumber - 1)
	return true
}

// markDamaged makes the log treat all segments up to this number as damaged.
func (l *Log) markDamaged(number uint64) {
	for old := l.lastDamaged.Load(); old < number; old = l.lastDamaged.Load() {
		l.lastDamaged.CompareAndSwap(old, number)
	}
}

// Check verifies the checksums of the whole log, and returns a *CorruptError if it finds damage.
//
// Check copies the sectors that it reads to w. The writer can block to slow down the check, or
// return an error to abort it.
func (l *Log) Check(dir string, w io.Writer) error {
	for _, seg := range slices.Backward(l.inUse()) {
		path := segmentPath(dir, seg.header.number)
		err := l.checkSectors(seg, path, 1, seg.used.Load(), w)
		if _, damaged := errors.AsType[*CorruptError](err); damaged {
			// Confirm the damage with a second read. The checksum error may come from faulty RAM
			// instead of the disk. A repair could then overwrite an intact file with corrupt data.
			err = l.checkSectors(seg, path, 1, seg.used.Load(), w)
		}
		if err == nil || !slices.Contains(l.inUse(), seg) {
			continue
		}
		if errors.Is(err, fs.ErrNotExist) || posix.IsError(err, syscall.EIO) {
			err = &CorruptError{File: path, Reason: err.Error()}
		}
		if _, damaged := errors.AsType[*CorruptError](err); damaged {
			// Send later writes to an intact segment. [Log.Damaged] stays true until TruncateBefore
			// removes the damaged one.
			l.markDamaged(seg.header.number)
		}
		return err
	}
	return nil
}

// Overwritten reports whether the current segment file has lost recent writes, for example because
// someone has copied an old file over it. If so, it marks the segment as damaged; see [Log.Check].
func (l *Log) Overwritten(dir string) bool {
	segments := l.inUse()
	if len(segments) == 0 {
		return false
	}
	seg := segments[len(segments)-1]
	const sampleSectors = 128
	newest := seg.newestWrite.Load()
	previous := seg.sampledWrite.Swap(newest)
	// Verify only two short runs of sectors, not the whole file: one where the previous call
	// stopped, and one at the newest write.
	for _, first := range slices.Compact([]int64{previous, newest}) {
		end := min(first+sampleSectors, newest) + 1
		err := l.checkSectors(seg, segmentPath(dir, seg.header.number), max(first, 1), end, io.Discard)
		if _, damaged := errors.AsType[*CorruptError](err); damaged && slices.Contains(l.inUse(), seg) {
			l.markDamaged(seg.header.number)
			return true
		}
	}
	return false
}

// Damaged reports whether the log still needs a segment in which Check has found damage.
func (l *Log) Damaged() bool {
	segments := l.inUse()
	return len(segments) > 0 && l.isDamaged(segments[0])
}

func (l *Log) isDamaged(seg *segment) bool { return seg.header.number <= l.lastDamaged.Load() }

// checkSectors verifies the sectors from first to end-1. A write must begin at first.
func (l *Log) checkSectors(seg *segment, path string, first, end int64, w io.Writer) (err error) {
	named, err := openSegment(l.fs, path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, named.file.Close()) }()
	if named.header != seg.header { // the next Open needs the original header to verify the sectors
		return &CorruptError{File: path, Reason: "the file has the header of another segment"}
	}
	if named.size < seg.size { // the next Open would reject the file, even if it has lost only unwritten sectors
		return named.shortened(fmt.Sprintf("it had %d bytes", seg.size))
	}
	if w != io.Discard { // Overwritten looks for changes by other programs, which the page cache also shows
		vfs.DropCache(named.file)
	}
	sectors := sectorReader{file: named.file, path: path, buf: make([]byte, min(readBufferSize, (end-first)*sectorSize))}
	for number, seq := first, uint64(0); number < end; number++ {
		sector, err := sectors.sector(number)
		if err != nil {
			return err
		}
		if typ := sector[sectorSize-1]; typ == sectorFirst || typ == sectorOnly {
			seq = writeNumberIn(sector)
		}
		if !sectorValid(sector, sectorPlace{key: writeKey(seg.header.key, seq), seq: seq, number: number}) {
			return &CorruptError{File: path, Offset: number * sectorSize, Reason: "the sector does not match its checksum"}
		}
		if _, err := w.Write(sector); err != nil {
			return err
		}
	}
	return nil
}
