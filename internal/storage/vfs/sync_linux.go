package vfs

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

func datasync(f *os.File) error { return unix.Fdatasync(int(f.Fd())) }

func allocate(f *os.File, off, n int64) error { return unix.Fallocate(int(f.Fd()), 0, off, n) }

// disableCopyOnWrite turns off copy-on-write for a file on Btrfs, so that overwriting the file
// works on a full disk. The file must still be empty.
func disableCopyOnWrite(f *os.File) {
	var s unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &s) != nil || uint32(s.Type) != unix.BTRFS_SUPER_MAGIC {
		return
	}
	const noCopyOnWrite = 0x00800000 // FS_NOCOW_FL in linux/fs.h
	// Set the file's no-copy-on-write flag. Ignore errors, because the file is also usable without
	// the flag.
	if flags, err := unix.IoctlGetInt(int(f.Fd()), unix.FS_IOC_GETFLAGS); err == nil {
		_ = unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, flags|noCopyOnWrite)
	}
}

// exchange swaps two files or directories with RENAME_EXCHANGE. ext4, XFS, Btrfs and tmpfs support
// it; other file systems return EINVAL, see renameat2(2).
func exchange(a, b string) error {
	err := unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
	if err == unix.EINVAL {
		return errors.ErrUnsupported
	}
	return err
}

// DropCache makes the next reads of f come from the disk, if the system supports that.
func DropCache(f File) {
	if file, ok := f.(osFile); ok {
		_ = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED)
	}
}
