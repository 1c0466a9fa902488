//go:build unix && !aix && !solaris

package keyfiles

import (
	"errors"
	"os"
	"syscall"
)

// lockAlone tries to lock f exclusively, without waiting. It returns false only if another process
// holds a lock on f, so it also returns true on a file system that does not support locks.
func lockAlone(f *os.File) bool {
	return !errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// lockShared takes a shared lock on f, which replaces this process's exclusive lock. It waits while
// another process holds an exclusive lock.
func lockShared(f *os.File) { awaitLock(f, syscall.LOCK_SH) }

func lockExclusive(f *os.File) { awaitLock(f, syscall.LOCK_EX) }

func awaitLock(f *os.File, how int) {
	for errors.Is(syscall.Flock(int(f.Fd()), how), syscall.EINTR) {
	}
}
