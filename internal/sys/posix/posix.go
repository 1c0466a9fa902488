// Package posix provides the file operations and error numbers of POSIX on all systems. On Windows,
// those of the packages os and syscall behave differently.
package posix

import (
	"errors"
	"os"
	"syscall"
)

// IsError is like [errors.Is], but a target such as syscall.ENOSPC also matches the errors that
// Windows returns for the same cause.
func IsError(err, target error) bool {
	return errors.Is(err, target) || errors.Is(equivalent(err), target)
}

// LacksDescriptors reports whether err means that the process or the system has too many open
// files.
func LacksDescriptors(err error) bool {
	return IsError(err, syscall.EMFILE) || IsError(err, syscall.ENFILE)
}

// OpenFile is like [os.OpenFile] with the mode 0600, but the file can be renamed and removed while
// it is open. Besides the access mode, flag can contain O_CREATE, O_EXCL and O_TRUNC.
func OpenFile(name string, flag int) (*os.File, error) { return openFile(name, flag) }

// Rename is like [os.Rename]. Windows cannot replace an open file, so Rename waits there up to two
// seconds for readers to close it.
func Rename(oldpath, newpath string) error { return rename(oldpath, newpath) }
