//go:build unix && !aix && !solaris

package configfile

import (
	"errors"
	"os"
	"syscall"
)

// lockAlone takes an exclusive lock, and reports whether no other process has a lock. Some file systems have no locks.
func lockAlone(f *os.File) bool {
	return !errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// lockShared replaces an exclusive lock of f, or waits for the end of another one.
func lockShared(f *os.File) {
	for errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_SH), syscall.EINTR) {
	}
}
