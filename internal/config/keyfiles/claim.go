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
	"github.com/concord-kv/concord/internal/sys/posix"
)

// ErrInUse means that a path cannot be used, because another command manages it and would delete or
// replace the file.
var ErrInUse = errors.New("in use")

// CheckOutside returns [ErrInUse] if path is, or is inside, a directory that the type [Files]
// manages. A file there would be deleted at the next update of the directory. Each command calls
// CheckOutside before it writes to a user-supplied path. The path need not exist.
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

// isOwned reports whether dir contains the marker file of [Files]. It returns false for a directory
// with the sticky bit, such as /tmp, because every user can create a marker there.
func isOwned(dir string) bool {
	info, err := os.Stat(dir)
	return err == nil && info.Mode()&fs.ModeSticky == 0 && exists(filepath.Join(dir, ownerFile))
}

// resolve makes path absolute and resolves its symbolic links. The last elements of the path do not
// have to exist.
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

// Marker returns the path of a hidden file that stores state about the file at path, in the same
// directory. kind distinguishes several such files.
func Marker(path, kind string) string {
	name := sha256.Sum256([]byte(filepath.Base(path)))
	return filepath.Join(filepath.Dir(path), fmt.Sprintf(".concord-%x.%s", name[:8], kind))
}

// FileClaim reserves one output file against conflicting writers, as [Files.Claim] does for a
// directory. The zero value reserves no file.
type FileClaim struct{ marker *os.File }

// Hold reserves an output file for this process; see [FileClaim]. The path must contain no symbolic
// links.
//
// Before each write, resolve the links and call Hold again. A link may have changed since the last
// call, or the directory may have been deleted.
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

// turnSuffix ends the name of the lock file with which processes take turns at writing one output
// file; see [FileClaim.AwaitTurn].
const turnSuffix = "-turn"

// AwaitTurn locks the output file against other writing processes, and returns the unlock function.
// Hold the lock while reading from the store and writing the file, so that old values cannot
// overwrite newer ones.
//
// It returns without the lock if ctx ends, if c has no output file, or if the lock file cannot be
// opened.
func (c *FileClaim) AwaitTurn(ctx context.Context) (end func()) {
	// If the lock file cannot be created, continue without a lock. The caller will see any file
	// system error when it writes its own file.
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

// holds reports whether path still refers to the open lock file marker. It returns false if marker
// is nil.
func holds(marker *os.File, path string) bool {
	return marker != nil && marker.Name() == path && atomicfile.HasName(marker)
}

// claim takes a shared lock on the file at path. The first process to claim the file writes the
// given text to it. Other processes can share the lock if they pass the same text. With a different
// text, they get [ErrInUse].
func claim(path, text string) (*os.File, error) {
	for range 10 { // retry, because another process can delete the file when it releases its claim
		if err := touch(path); err != nil {
			return nil, err
		}
		f, err := posix.OpenFile(path, os.O_RDWR)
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
