package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/sys/posix"
)

const (
	fileMode = 0o600
	dirMode  = 0o700
)

// OS returns the file system of the operating system.
func OS() FS { return osFS{} }

type osFS struct{}

type osFile struct{ *os.File }

func (osFS) OpenFile(name string, flag int) (File, error) {
	f, err := posix.OpenFile(name, flag)
	if err != nil {
		return nil, err
	}
	if flag&os.O_CREATE != 0 {
		if err := restrict(f); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	return osFile{f}, nil
}

// restrict sets the mode of a file that is open for writing to fileMode.
func restrict(f *os.File) error {
	// Ignore a permission error. Only a file's owner may set its mode, and the member's user ID may
	// have changed since it created the file.
	if err := f.Chmod(fileMode); !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return nil
}

// MkdirAll implements FS. It syncs the parent of dir and of each new directory.
func (o osFS) MkdirAll(dir string) error { return mkdirAll(dir, o.SyncDir) }

func mkdirAll(dir string, syncDir func(string) error) error {
	info, err := os.Stat(dir)
	if err == nil {
		if !info.IsDir() {
			return &os.PathError{Op: "mkdir", Path: dir, Err: syscall.ENOTDIR}
		}
		// The directory may have just been created, so a power failure could still lose it. Sync
		// its parent to prevent that.
		//
		// Ignore errors, because the parent can be unreadable or on a read-only file system.
		_ = syncDir(dir + string(filepath.Separator) + "..")
		return nil
	}
	if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if target, err := os.Readlink(dir); err == nil {
		return fmt.Errorf("%s is a symbolic link to %s, which does not exist; create that directory, or mount its file system: %w",
			dir, target, os.ErrNotExist)
	}
	parent := filepath.Dir(filepath.Clean(dir))
	if parent != dir {
		if err := mkdirAll(parent, syncDir); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, dirMode); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	if err := os.Chmod(dir, dirMode); err != nil {
		return err
	}
	return syncDir(parent)
}

func (osFS) ReadDir(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, nil
}

func (osFS) Rename(oldpath, newpath string) error { return posix.Rename(oldpath, newpath) }

// Exchange implements the function [Exchange].
func (osFS) Exchange(a, b string) error {
	if err := exchange(a, b); err != nil {
		return &os.LinkError{Op: "exchange", Old: a, New: b, Err: err}
	}
	return nil
}

func (osFS) Remove(name string) error { return os.Remove(name) }

func (osFS) SyncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil // Windows has no function for this
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// IsLocked reports whether a process holds the lock file name. If the file does not exist, IsLocked
// returns false.
func IsLocked(name string) (bool, error) {
	f, err := posix.OpenFile(name, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	err = errors.Join(lockFile(f, true), closeLocked(f))
	if errors.Is(err, errLocked) {
		return true, nil
	}
	return false, err
}

const (
	// The method Lock tries several times, because a concurrent call of IsLocked briefly holds a
	// shared lock on the same file.
	lockAttempts = 10
	lockPause    = 5 * time.Millisecond
)

// Lock implements FS. The lock file contains the ID of the process that holds the lock, in decimal.
func (osFS) Lock(name string) (io.Closer, error) {
	f, err := posix.OpenFile(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return nil, err
	}
	err = lockFile(f, false)
	for i := 1; err == errLocked && i < lockAttempts; i++ {
		time.Sleep(lockPause)
		err = lockFile(f, false)
	}
	switch {
	case err == errLocked:
		return nil, errors.Join(&LockedError{Name: name, PID: readPID(f), Own: ownLocks.contains(f)}, f.Close())
	case err != nil:
		return nil, errors.Join(fmt.Errorf("lock %s: %w", name, err), f.Close())
	}
	err = restrict(f)
	if err == nil {
		err = f.Truncate(0)
	}
	if err == nil {
		_, err = f.WriteAt(strconv.AppendInt(nil, int64(os.Getpid()), 10), 0)
	}
	if err != nil && !IsNoSpace(err) { // the process ID is only informational
		return nil, errors.Join(fmt.Errorf("lock %s: %w", name, err), closeLocked(f))
	}
	ownLocks.files.Store(f, nil)
	return heldLock{f}, nil
}

// ownLocks contains the files that this process has locked.
var ownLocks lockSet

type lockSet struct {
	files sync.Map // the keys have the type *os.File
}

// contains reports whether f is one of the locked files in s, even if f was opened through a
// different path.
func (s *lockSet) contains(f *os.File) bool {
	info, err := f.Stat()
	if err != nil {
		return false
	}
	for held := range s.files.Range {
		if other, err := held.(*os.File).Stat(); err == nil && os.SameFile(info, other) {
			return true
		}
	}
	return false
}

type heldLock struct{ file *os.File }

func (l heldLock) Close() error {
	defer ownLocks.files.Delete(l.file)
	return closeLocked(l.file)
}

var errLocked = errors.New("locked")

func readPID(f *os.File) int {
	var buf [20]byte
	n, _ := f.ReadAt(buf[:], 0)
	pid, err := strconv.Atoi(strings.TrimSpace(string(buf[:n])))
	if err != nil || pid < 0 {
		return 0
	}
	return pid
}

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f osFile) Sync() error {
	for {
		err := datasync(f.File)
		switch {
		case err == nil:
			return nil
		case !errors.Is(err, syscall.EINTR):
			return &os.PathError{Op: "fdatasync", Path: f.Name(), Err: err}
		}
	}
}

// Allocate implements File. If the file system does not support fallocate, it extends
// the file with zeros.
func (f osFile) Allocate(off, n int64) error {
	disableCopyOnWrite(f.File)
	for {
		err := allocate(f.File, off, n)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, syscall.EOPNOTSUPP) || errors.Is(err, syscall.ENOSYS):
			return f.allocateByWriting(off + n)
		case !errors.Is(err, syscall.EINTR):
			return &os.PathError{Op: "fallocate", Path: f.Name(), Err: err}
		}
	}
}

func (f osFile) allocateByWriting(end int64) error {
	size, err := f.Size()
	if err != nil {
		return err
	}
	zeros := make([]byte, 256<<10)
	for size < end {
		n, err := f.WriteAt(zeros[:min(int64(len(zeros)), end-size)], size)
		if err != nil {
			return err
		}
		size += int64(n)
	}
	return nil
}

// Distinct reports whether two open files are known to be different files.
func Distinct(a, b File) bool {
	var infos [2]os.FileInfo
	for i, f := range [...]File{a, b} {
		if file, ok := f.(osFile); ok {
			infos[i], _ = file.Stat()
		}
	}
	return infos[0] != nil && infos[1] != nil && !os.SameFile(infos[0], infos[1])
}
