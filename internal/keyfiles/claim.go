package keyfiles

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/concord-kv/concord/internal/atomicfile"
)

// ErrInUse means that another command would delete or replace a file.
var ErrInUse = errors.New("in use")

// CheckOutside returns [ErrInUse] if path is, or is in, a directory of [Files], whose next write would delete it. Each command
// that writes to a path of the user calls it. The path does not have to exist.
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

// isOwned ignores a directory such as /tmp, in which every user can create a marker.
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

// Marker returns the path of a hidden file next to the file at path, for state of the given kind.
func Marker(path, kind string) string {
	name := sha256.Sum256([]byte(filepath.Base(path)))
	return filepath.Join(filepath.Dir(path), fmt.Sprintf(".concord-%x.%s", name[:8], kind))
}

// ClaimFile is like [Files.Claim] for a single file. path must contain no symbolic links.
func ClaimFile(path, source string) (release func(), err error) {
	marker, err := claim(Marker(path, "lock"), fmt.Sprintf("%x\n", sha256.Sum256([]byte(source))))
	if err != nil {
		return nil, err
	}
	return func() {
		if lockAlone(marker) && atomicfile.HasName(marker) {
			_ = os.Remove(marker.Name()) // a marker without a lock has no effect
		}
		_ = marker.Close()
	}, nil
}

// claim returns the file at path with a shared lock. The first process writes text to it. While it is locked, a process with
// another text receives [ErrInUse].
func claim(path, text string) (*os.File, error) {
	for range 10 { // the last user of the file can delete it meanwhile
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
