// Package vfs defines the file system interface of the storage packages. [OS] returns
// the real file system. [Mem] is a deterministic file system in memory that can
// simulate crashes.
//
// The interface guarantees only what POSIX file systems guarantee:
//
//   - Bytes are durable after File.Sync returns nil, and file names after SyncDir
//     returns nil.
//   - A sector of 512 bytes is written completely or not at all.
//   - After a failed Sync, the state of all bytes written since the previous Sync is
//     unknown, even if a later Sync succeeds.
package vfs

import (
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/concord-kv/concord/internal/sys/posix"
)

// IsNoSpace reports whether err means a full disk, an exceeded disk quota, or a lack of file
// descriptors. A retry may succeed later. To name the right cause in an error message, use
// [posix.LacksDescriptors].
func IsNoSpace(err error) bool {
	noDiskSpace := posix.IsError(err, syscall.ENOSPC) || posix.IsError(err, syscall.EDQUOT)
	return noDiskSpace || posix.LacksDescriptors(err)
}

// SectorSize is the number of bytes that a disk writes atomically.
const SectorSize = 512

// FS is a file system. All methods may be called concurrently. File names use slashes. Errors match
// fs.ErrNotExist, fs.ErrExist and fs.ErrPermission. Use [IsNoSpace] for a full disk.
type FS interface {
	// OpenFile opens a file. flag consists of the os.O_… constants. New files have mode 0600
	// regardless of the umask. The name of a new file is durable after a call of SyncDir.
	OpenFile(name string, flag int) (File, error)
	// MkdirAll durably creates a directory and its parents with mode 0700, regardless
	// of the umask. Existing directories keep their mode.
	MkdirAll(dir string) error
	// ReadDir returns the sorted names of the files in dir.
	ReadDir(dir string) ([]string, error)
	// Rename replaces newpath atomically. The change is durable after SyncDir.
	Rename(oldpath, newpath string) error
	// Remove removes a file or an empty directory. The change is durable after SyncDir.
	// Open files remain readable.
	Remove(name string) error
	// SyncDir makes the file names in dir durable.
	SyncDir(dir string) error
	// Lock acquires an exclusive lock on a file and creates the file if it is missing.
	// The lock is released when the result is closed or the process ends. If another
	// process holds the lock, Lock returns a *LockedError.
	Lock(name string) (io.Closer, error)
}

// Exchange atomically exchanges two files or directories of one file system. Both names
// exist at all times. The change is durable after SyncDir. If the file system does not
// support it, the error matches errors.ErrUnsupported.
func Exchange(fsys FS, a, b string) error {
	if e, ok := fsys.(interface{ Exchange(a, b string) error }); ok {
		return e.Exchange(a, b)
	}
	return errors.ErrUnsupported
}

// File is an open file. ReadAt, WriteAt and Sync may be called concurrently.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// Size returns the length in bytes.
	Size() (int64, error)
	// Sync makes data and length durable (fdatasync).
	Sync() error
	// Truncate sets the length. Added bytes are zero.
	Truncate(size int64) error
	// Allocate reserves disk blocks for [off, off+n) and extends the file if needed.
	// Later writes to this range need no more space, except on some copy-on-write file
	// systems. Unwritten bytes are zero.
	Allocate(off, n int64) error
}

// ErrLocked matches every *LockedError.
var ErrLocked = errors.New("locked by another process")

// LockedError means that another process has locked the file.
type LockedError struct {
	Name string
	// PID is the ID of the process that holds the lock, or 0 if it is unknown.
	PID int
	// Own means that this process holds the lock. PID cannot show this, because processes in
	// different containers can have the same ID.
	Own bool
}

func (e *LockedError) Error() string {
	if e.PID == 0 {
		return fmt.Sprintf("%s is %v", e.Name, ErrLocked)
	}
	if e.Own {
		return e.Name + " is locked by this process, which has already opened it"
	}
	return fmt.Sprintf("%s is %v (pid %d)", e.Name, ErrLocked, e.PID)
}

// Is reports whether target is ErrLocked.
func (e *LockedError) Is(target error) bool { return target == ErrLocked }
