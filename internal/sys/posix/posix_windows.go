package posix

import (
	"errors"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// equivalent translates the Windows error in err to the matching POSIX error. It returns err
// unchanged if it knows no translation.
func equivalent(err error) error {
	number, _ := errors.AsType[syscall.Errno](err)
	switch number {
	case windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL:
		return syscall.ENOSPC
	case windows.ERROR_DISK_QUOTA_EXCEEDED:
		return syscall.EDQUOT
	case windows.ERROR_TOO_MANY_OPEN_FILES, windows.WSAEMFILE:
		return syscall.EMFILE
	case windows.ERROR_NOT_SAME_DEVICE:
		return syscall.EXDEV
	case windows.ERROR_WRITE_PROTECT:
		return syscall.EROFS
	case windows.ERROR_CRC, windows.ERROR_IO_DEVICE:
		return syscall.EIO
	case windows.WSAEADDRINUSE:
		return syscall.EADDRINUSE
	case windows.WSAEADDRNOTAVAIL:
		return syscall.EADDRNOTAVAIL
	case windows.WSAECONNREFUSED:
		return syscall.ECONNREFUSED
	case windows.WSAECONNRESET, windows.WSAECONNABORTED:
		return syscall.ECONNRESET
	}
	return err
}

func openFile(name string, flag int) (*os.File, error) {
	handle, err := openHandle(name, flag)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	f := os.NewFile(uintptr(handle), name)
	if flag&os.O_TRUNC != 0 {
		if err := f.Truncate(0); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	return f, nil
}

// openHandle opens a file so that it can be deleted or renamed while it is open. This needs
// FILE_SHARE_DELETE, which os.OpenFile does not set.
func openHandle(name string, flag int) (windows.Handle, error) {
	path, err := windows.UTF16PtrFromString(name)
	if err != nil {
		return 0, err
	}
	var access uint32
	attributes := uint32(windows.FILE_ATTRIBUTE_NORMAL)
	switch flag &^ (os.O_CREATE | os.O_EXCL | os.O_TRUNC) {
	case os.O_RDONLY:
		access = windows.GENERIC_READ
		attributes |= windows.FILE_FLAG_BACKUP_SEMANTICS // also opens a directory
	case os.O_WRONLY:
		access = windows.GENERIC_WRITE
	case os.O_RDWR:
		access = windows.GENERIC_READ | windows.GENERIC_WRITE
	default:
		return 0, errors.ErrUnsupported
	}
	creation := uint32(windows.OPEN_EXISTING)
	switch flag & (os.O_CREATE | os.O_EXCL) {
	case os.O_CREATE:
		creation = windows.OPEN_ALWAYS
	case os.O_CREATE | os.O_EXCL:
		creation = windows.CREATE_NEW
		attributes |= windows.FILE_FLAG_OPEN_REPARSE_POINT // O_EXCL does not follow a symbolic link
	}
	const sharing = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	return windows.CreateFile(path, access, sharing, nil, creation, attributes, 0)
}

const (
	renameAttempts = 100
	renamePause    = 20 * time.Millisecond
)

func rename(oldpath, newpath string) error {
	for attempt := 1; ; attempt++ {
		err := os.Rename(oldpath, newpath)
		mayBeOpen := errors.Is(err, windows.ERROR_ACCESS_DENIED) || errors.Is(err, windows.ERROR_SHARING_VIOLATION)
		if !mayBeOpen || attempt == renameAttempts {
			return err
		}
		time.Sleep(renamePause)
	}
}
