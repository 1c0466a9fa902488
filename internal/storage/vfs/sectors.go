package vfs

import (
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/concord-kv/concord/internal/sys/posix"
)

// ErrBadSector means that the disk cannot read a part of a file. That is damage, like a wrong
// checksum.
var ErrBadSector = errors.New("unreadable sector")

// SectorReader reads a file whose disk may have bad sectors.
type SectorReader struct{ File io.ReaderAt }

// ReadAt implements [io.ReaderAt]. After an I/O error, it reads the rest again sector by sector, so
// that a single failed call is no damage. If a sector fails again, ReadAt returns all bytes before
// it, and an error that wraps [ErrBadSector].
func (r SectorReader) ReadAt(b []byte, off int64) (int, error) {
	done, err := r.File.ReadAt(b, off)
	if !posix.IsError(err, syscall.EIO) {
		return done, err
	}
	for done < len(b) {
		at := off + int64(done)
		end := min(len(b), done+int(SectorSize-at%SectorSize))
		n, err := r.File.ReadAt(b[done:end], at)
		done += n
		if posix.IsError(err, syscall.EIO) {
			return done, fmt.Errorf("%w: %w", ErrBadSector, err)
		}
		if err != nil {
			return done, err
		}
	}
	return done, nil
}
