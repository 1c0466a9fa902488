package wal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

const pooledBuffers = 4

func (o Options) withDefaults() Options {
	if o.SegmentSize == 0 {
		o.SegmentSize = 16 << 20
	}
	o.SegmentSize = max(o.SegmentSize/sectorSize*sectorSize, minSegmentSize)
	if o.Reserve == 0 {
		o.Reserve = o.SegmentSize
	}
	if o.Reserve > 0 {
		o.Reserve = max(o.Reserve/sectorSize*sectorSize, minSegmentSize)
	}
	return o
}

// Open opens the log in dir, or creates an empty one. It ignores an incomplete last write, and
// makes all complete writes durable. It returns a *CorruptError if the log is damaged, and
// ErrFormat if a newer release wrote it. In both cases, it changes no files.
func Open(fs vfs.FS, dir string, o Options) (_ *Log, err error) {
	o = o.withDefaults()
	if err := fs.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("create log directory: %w", err)
	}
	f, err := scanDir(fs, dir, os.O_RDWR)
	if err != nil {
		return nil, errors.Join(err, f.close())
	}
	l := &Log{fs: fs, dir: dir, options: o, readBuffers: make(chan []byte, pooledBuffers), index: f.index}
	if f.lastUsed >= 0 {
		// Compute the end of the log before calling f.repair. endAt needs the real size of the
		// segment file, and f.repair can set segment.size to a smaller value.
		l.end = endAt(f.segments[f.lastUsed], f.seq)
	}
	if err := f.repair(); err != nil {
		return nil, errors.Join(err, f.close())
	}
	preparer := newPreparer(fs, dir, o, f)
	l.preparer.Store(preparer)
	l.segments = append(l.segments, f.segments[:f.lastTouched+1]...)
	if len(l.segments) == 0 {
		seg, err := preparer.take(1)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("create log: %w", err), preparer.close())
		}
		l.segments = append(l.segments, seg)
		l.end = endAt(seg, 0)
	}
	l.current = l.segments[len(l.segments)-1]
	l.encoder.seq = f.seq
	l.encoder.chain = f.chain
	// Record where the log ends. This must come after repair(), which makes the last write durable.
	// Otherwise, a power failure could leave the log shorter than recorded, and the next Open would
	// report damage.
	if err := l.recordEnd(); err != nil {
		return nil, errors.Join(err, l.closeFiles(l.segments))
	}
	preparer.setCurrent(l.current, 0)
	preparer.start()
	return l, nil
}

// repair prepares the log for new writes after a restart.
func (f *recovery) repair() error {
	// The last complete write must be durable before any obsolete file is removed.
	if f.seq > 0 {
		if err := f.persistLastWrite(); err != nil {
			return fmt.Errorf("sync the last write of the log to disk: %w", err)
		}
	}
	for _, path := range f.leftovers {
		if err := f.fs.Remove(path); err != nil {
			return fmt.Errorf("cannot remove a leftover log file: %w", err)
		}
	}
	// Sync the directory even if no files were removed, because an earlier process may have ended
	// before it made the name of a new segment durable.
	if err := f.fs.SyncDir(f.dir); err != nil {
		return fmt.Errorf("sync log directory: %w", err)
	}
	// If the last write is torn (incomplete), leave it in place and continue in a new segment.
	// Erasing it is unsafe: if the erasure failed to sync, a power failure could bring back old
	// sectors, which would look like corruption.
	if f.torn {
		for _, seg := range f.segments[f.lastUsed : f.lastTouched+1] {
			seg.size = seg.used.Load() * sectorSize // no free sectors, so the next write takes a new segment
		}
	}
	return nil
}

// persistLastWrite makes the last complete write durable by writing it again.
func (f *recovery) persistLastWrite() error {
	err := f.rewriteLastWrite(f.newBuffer())
	if !vfs.IsNoSpace(err) || !f.hasReserve {
		return err
	}
	// Delete the reserve file to free disk space, and retry the write. On a copy-on-write file
	// system, even overwriting needs free space.
	f.hasReserve = false
	if err := f.fs.Remove(filepath.Join(f.dir, reserveName)); err != nil {
		return err
	}
	return f.rewriteLastWrite(f.newBuffer())
}

// rewriteLastWrite writes the sectors of the last complete write again and syncs them. A sync alone
// is not sufficient. If an earlier sync has failed, the kernel has marked the unwritten pages as
// clean, and a new sync would skip them.
func (f *recovery) rewriteLastWrite(buf []byte) error {
	seg := f.segments[f.lastUsed]
	end := seg.used.Load() * sectorSize
	for off := f.lastWriteStart * sectorSize; off < end; {
		b := buf[:min(int64(len(buf)), end-off)]
		if _, err := seg.file.ReadAt(b, off); err != nil {
			return err
		}
		n, err := seg.file.WriteAt(b, off)
		if err != nil {
			return err
		}
		off += int64(n)
	}
	return seg.file.Sync()
}
