package vfs

import (
	"os"

	"golang.org/x/sys/windows"
)

// lockFile locks f until f is closed. Several processes can hold a shared lock at the same time.
func lockFile(f *os.File, shared bool) error {
	flags := uint32(windows.LOCKFILE_FAIL_IMMEDIATELY)
	if !shared {
		flags |= windows.LOCKFILE_EXCLUSIVE_LOCK
	}
	// On Windows, other processes cannot read locked bytes. So lock one byte far beyond the end of
	// the file.
	err := windows.LockFileEx(windows.Handle(f.Fd()), flags, 0, 1, 0, &windows.Overlapped{OffsetHigh: 1})
	if err == windows.ERROR_LOCK_VIOLATION {
		return errLocked
	}
	return err
}

// closeLocked ends the lock on f, and closes f.
func closeLocked(f *os.File) error { return f.Close() }
