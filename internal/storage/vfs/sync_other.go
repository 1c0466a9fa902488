//go:build !linux

package vfs

import (
	"errors"
	"os"
	"syscall"
)

// datasync makes the data and metadata of f durable. On macOS, os.File.Sync uses
// F_FULLFSYNC, the only call that writes the data to the disk.
func datasync(f *os.File) error { return f.Sync() }

func allocate(*os.File, int64, int64) error { return syscall.ENOSYS }

func disableCopyOnWrite(*os.File) {}

func exchange(string, string) error { return errors.ErrUnsupported }

// DropCache makes the next reads of f come from the disk, if the system supports that.
func DropCache(File) {}
