package wal

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// The checks of an open log find its files by their names, as the next Open would. Their argument dir is the directory of
// the log, as a path that does not depend on the working directory.

func (l *Log) inUse() []*segment {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.Clone(l.segments)
}

// Detached reports whether the log writes to a file that was deleted, moved, or replaced by a copy.
func (l *Log) Detached(dir string) bool {
	segments := l.inUse()
	if len(segments) == 0 {
		return false
	}
	seg := segments[len(segments)-1]
	named, err := l.fs.OpenFile(segmentPath(dir, seg.header.number), os.O_RDONLY)
	detached := errors.Is(err, fs.ErrNotExist)
	if err == nil {
		detached = vfs.Distinct(named, seg.file)
		_ = named.Close() // only read
	}
	return detached && slices.Contains(l.inUse(), seg)
}

// Check verifies the written sectors, and copies them to w, which can slow it down or end it. After a *CorruptError,
// the log continues in an intact segment, and [Log.Damaged] is true until TruncateBefore has removed the damaged one.
func (l *Log) Check(dir string, w io.Writer) error {
	for _, seg := range slices.Backward(l.inUse()) {
		path := segmentPath(dir, seg.header.number)
		err := l.checkSegment(seg, path, w)
		if err == nil || !slices.Contains(l.inUse(), seg) {
			continue
		}
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EIO) {
			err = &CorruptError{File: path, Reason: err.Error()}
		}
		if _, damaged := errors.AsType[*CorruptError](err); damaged {
			l.lastDamaged.Store(seg.header.number)
		}
		return err
	}
	return nil
}

// Damaged reports whether the log still needs a segment in which Check has found damage.
func (l *Log) Damaged() bool {
	segments := l.inUse()
	return len(segments) > 0 && l.isDamaged(segments[0])
}

func (l *Log) isDamaged(seg *segment) bool { return seg.header.number <= l.lastDamaged.Load() }

func (l *Log) checkSegment(seg *segment, path string, w io.Writer) (err error) {
	used := seg.used.Load()
	named, err := openSegment(l.fs, path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, named.file.Close()) }()
	vfs.DropCache(named.file)
	sectors := sectorReader{file: named.file, path: path, buf: make([]byte, min(readBufferSize, used*sectorSize))}
	for number, seq := int64(1), uint64(0); number < used; number++ {
		sector, err := sectors.sector(number)
		if err != nil {
			return err
		}
		if typ := sector[sectorSize-1]; typ == sectorFirst || typ == sectorOnly {
			seq = binary.LittleEndian.Uint64(sector[recordHeaderSize:])
		}
		if !sectorValid(sector, sectorPlace{writeKey(seg.header.key, seq), seq, number}) {
			return &CorruptError{File: path, Offset: number * sectorSize, Reason: "the sector does not match its checksum"}
		}
		if _, err := w.Write(sector); err != nil {
			return err
		}
	}
	return nil
}
