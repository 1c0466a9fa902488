package keyfiles

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord/internal/sys/atomicfile"
)

// ErrInUse means that a path cannot be used, because another command manages it and would delete or replace the file.
var ErrInUse = errors.New("in use")

// CheckOutside returns [ErrInUse] if path is a directory that [Files] manages, or lies inside one, because the next write of Files would
// delete the file. Each command that writes to a user-supplied path calls CheckOutside. The path does not have to exist.
func CheckOutside(path string) error { return checkParents(path, resolve(path)) }

func checkParents(path, dir string) error {
	for ; !isOwned(dir); dir = filepath.Dir(dir) {
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
	return fmt.Errorf("cannot write %s: the directory %s is %w by 'concord run --files', which deletes all other files in it; "+
		"if that command is no longer used, delete %s there", path, dir, ErrInUse, ownerFile)
}

// isOwned reports whether dir contains the marker file of [Files]. It returns false for a directory with the sticky bit, such
// as /tmp, because every user can create a marker there.
func isOwned(dir string) bool {
	info, err := os.Stat(dir)
	return err == nil && info.Mode()&fs.ModeSticky == 0 && exists(filepath.Join(dir, ownerFile))
}

// resolve returns an absolute path without symbolic links in the part that exists.
func resolve(path string) string {
	if absolute, err := filepath.Abs(path); err == nil {
		path = absolute
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolve(parent), filepath.Base(path))
	}
	return path
}

// Marker returns the path of a hidden file that stores state about the file at path, in the same directory. kind distinguishes several such
// files.
func Marker(path, kind string) string {
	name := sha256.Sum256([]byte(filepath.Base(path)))
	return filepath.Join(filepath.Dir(path), fmt.Sprintf(".concord-%x.%s", name[:8], kind))
}

// FileClaim is like [Files.Claim] for a single file. The zero value reserves no file.
type FileClaim struct{ marker *os.File }

// Hold reserves the file at path for this process; see [FileClaim]. The path must contain no symbolic links, so the caller resolves them
// first. Call Hold before each write, because the directory may have been deleted since the last call, or one of the resolved links may
// have a new target.
func (c *FileClaim) Hold(path, source string) error {
	path = Marker(path, "lock")
	if holds(c.marker, path) {
		return nil
	}
	marker, err := claim(path, fmt.Sprintf("%x\n", sha256.Sum256([]byte(source))))
	c.Release()
	c.marker = marker
	return err
}

// turnSuffix is appended to the name of the marker file to form the name of the file that [FileClaim.AwaitTurn] locks.
const turnSuffix = "-turn"

// AwaitTurn waits for an exclusive lock among the processes that write this file, or until ctx ends. The caller holds the lock
// while it reads the keys and writes the file, so old values cannot overwrite newer ones. If c has no marker file, there is no lock.
func (c *FileClaim) AwaitTurn(ctx context.Context) (end func()) {
	// Continue without a lock if there is no marker file, or if the lock file cannot be created. In the second case, the caller's own write
	// reports the cause.
	if c.marker == nil || touch(c.marker.Name()+turnSuffix) != nil {
		return func() {}
	}
	f, err := os.OpenFile(c.marker.Name()+turnSuffix, os.O_RDWR, 0)
	if err != nil {
		return func() {}
	}
	for !lockAlone(f) && ctx.Err() == nil { // a blocking call could not be interrupted
		time.Sleep(20 * time.Millisecond)
	}
	return func() { _ = f.Close() }
}

// Release ends the reservation, if there is one.
func (c *FileClaim) Release() {
	if c.marker == nil {
		return
	}
	if lockAlone(c.marker) && atomicfile.HasName(c.marker) {
		_ = os.Remove(c.marker.Name() + turnSuffix)
		_ = os.Remove(c.marker.Name()) // a marker without a lock has no effect
	}
	_ = c.marker.Close()
	c.marker = nil
}

// holds reports whether the open file marker is still the file at path. marker is a result of [claim], or nil.
func holds(marker *os.File, path string) bool {
	return marker != nil && marker.Name() == path && atomicfile.HasName(marker)
}

// claim opens the file at path and takes a shared lock on it. The first process that claims the file writes text to it. While the file is
// locked, a process that passes a different text receives [ErrInUse].
func claim(path, text string) (*os.File, error) {
	for range 10 { // retry, because another process can delete the file when it releases its claim
		if err := touch(path); err != nil {
			return nil, err
		}
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		if atomicfile.HasName(f) && lockAlone(f) { // never write through a symbolic link
			_, err = f.WriteAt([]byte(text), 0)
			err = errors.Join(err, f.Truncate(int64(len(text))))
		}
		lockShared(f)
		if !atomicfile.HasName(f) {
			_ = f.Close()
			continue
		}
		if got, _ := io.ReadAll(io.NewSectionReader(f, 0, int64(len(text))+1)); err == nil && string(got) != text {
			err = ErrInUse
		}
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		return f, nil
	}
	return nil, fmt.Errorf("%s is not a regular file", path)
}

// create creates an empty file. It fails if the name exists.
func create(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return f.Close()
}

func touch(path string) error {
	if err := create(path); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
