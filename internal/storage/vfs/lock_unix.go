//go:build unix

package vfs

import (
	"os"

	"golang.org/x/sys/unix"
)

// lockFile locks f with flock(2) until [closeLocked]. Several processes can hold a shared lock at
// the same time.
func lockFile(f *os.File, shared bool) error {
	how := unix.LOCK_EX | unix.LOCK_NB
	if shared {
		how = unix.LOCK_SH | unix.LOCK_NB
	}
	for {
		switch err := unix.Flock(int(f.Fd()), how); err {
		case unix.EINTR:
		case unix.EWOULDBLOCK:
			return errLocked
		default:
			return err
		}
	}
}

// closeLocked ends the lock on f, and closes f. Closing alone would keep the lock while a new child
// process has a copy of the descriptor.
func closeLocked(f *os.File) error {
	_ = unix.Flock(int(f.Fd()), unix.LOCK_UN) // after a failure, the lock ends with the last descriptor
	return f.Close()
}
