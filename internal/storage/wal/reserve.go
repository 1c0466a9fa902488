package wal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

var errReserveDeleted = errors.New("another program has deleted the reserve file")

func (p *preparer) makeReserve() error {
	if err := p.allocateReserve(); err != nil {
		return fmt.Errorf("cannot allocate the file that reserves disk space for the log: %w", err)
	}
	p.mu.Lock()
	p.hasReserve = true
	p.mu.Unlock()
	return nil
}

// allocateReserve creates and syncs the reserve file, which holds spare space for the log in case
// the disk becomes full. After an error, it removes the incomplete file.
func (p *preparer) allocateReserve() error {
	path := filepath.Join(p.dir, reserveName)
	f, err := p.fs.OpenFile(path, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	err = p.allocate(f, p.options.Reserve)
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = p.fs.SyncDir(p.dir)
	}
	if err != nil {
		return errors.Join(err, p.fs.Remove(path))
	}
	return nil
}

// useReserve turns the preallocated spare file into the next log segment.
func (p *preparer) useReserve() (*segment, error) {
	path := filepath.Join(p.dir, reserveName)
	f, err := p.fs.OpenFile(path, os.O_RDWR)
	if errors.Is(err, os.ErrNotExist) {
		p.forgetReserve()
		return nil, errReserveDeleted
	}
	if err != nil {
		return nil, err
	}
	seg, err := p.publishReserve(f, path)
	switch {
	case vfs.IsNoSpace(err):
		// Delete the file to free disk space. Although it was preallocated, writing to it can still
		// run out of space on a copy-on-write file system or under a disk quota.
		err = errors.Join(err, f.Close(), p.fs.Remove(path))
	case err != nil:
		return nil, errors.Join(err, f.Close())
	}
	p.forgetReserve()
	return seg, err
}

// forgetReserve makes the preparer create a new reserve file as soon as the disk has space.
func (p *preparer) forgetReserve() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hasReserve = false
}

// publishReserve turns the file that reserves disk space into a log segment.
func (p *preparer) publishReserve(f vfs.File, path string) (*segment, error) {
	size := max(p.options.Reserve, minSegmentSize)
	allocated, err := f.Size()
	if err != nil {
		return nil, err
	}
	// Extend the preallocated file if a crash has left it too short. It is about to become a log
	// segment, and [Open] reports a short segment as damaged.
	if allocated < size {
		if err := f.Allocate(0, size); err != nil {
			return nil, err
		}
	}
	return p.publish(f, path, size)
}
