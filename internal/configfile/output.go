package configfile

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// Output is a single file that is replaced atomically.
type Output struct {
	// Path can be a symbolic link; its target is then replaced.
	Path string
	// Access defaults to that of the existing file. A new file has the mode 0644, without the bits of the umask.
	Access Access
}

// maxLinks is the number of symbolic links that Linux follows in a path.
const maxLinks = 40

// Target returns the path of the file without symbolic links, and its state, which is nil if it does not exist.
func (o Output) Target() (string, fs.FileInfo, error) {
	path := o.Path
	for range maxLinks {
		dir, name := filepath.Split(path)
		dir, err := filepath.EvalSymlinks(cmp.Or(dir, "."))
		if err == nil {
			dir, err = filepath.Abs(dir)
		}
		if err != nil {
			return "", nil, err
		}
		if strings.HasPrefix(dir, "/proc/") || dir == "/dev/fd" { // /dev/stdout leads to the file of a redirection, such as a log
			break
		}
		path = filepath.Join(dir, name)
		info, err := os.Lstat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return path, nil, nil
		case err != nil, info.Mode().IsRegular():
			return path, info, err
		}
		if path, err = os.Readlink(path); err != nil {
			break
		}
		if !filepath.IsAbs(path) {
			path = dir + string(filepath.Separator) + path
		}
	}
	return "", nil, fmt.Errorf("%s is not a regular file", o.Path)
}

// Replace gives the file the content data, and reports whether the content has changed. Before a change, it
// calls accept with the path of a complete new file in the same directory. After an error, the old file remains.
func (o Output) Replace(data []byte, accept func(path string) error) (changed bool, _ error) {
	path, old, err := o.Target()
	if err != nil {
		return false, err
	}
	access, mode := o.Access, fs.FileMode(0o644)
	if old != nil {
		if content, err := os.ReadFile(path); err == nil && bytes.Equal(content, data) {
			return false, access.setPath(path)
		}
		kept := accessOf(old)
		access = Access{Mode: cmp.Or(access.Mode, kept.Mode), UID: cmp.Or(access.UID, kept.UID), GID: cmp.Or(access.GID, kept.GID)}
		access.aclOf = path
	}
	if access.Mode != nil {
		mode = 0o600 // until the file has its owner
	}
	err = writeAtomically(path, data, mode, access, func(f *os.File) error {
		// A crash must not leave an empty file, and some checks cannot read a file that is open for writing.
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
		return accept(f.Name())
	})
	if errors.Is(err, syscall.EBUSY) {
		err = fmt.Errorf("%w: a mount point cannot be replaced; mount the directory of the file instead", syscall.EBUSY)
	}
	return err == nil, err
}

// writeAtomically writes a temporary file, passes it to finish, which must close it, and renames it to path.
// Patterns such as *.conf do not match its name.
func writeAtomically(path string, data []byte, mode fs.FileMode, access Access, finish func(*os.File) error) error {
	f, err := os.OpenFile(filepath.Join(filepath.Dir(path), ".concord-"+rand.Text()+".tmp"), os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	if err = access.set(f); err == nil {
		_, err = f.Write(data)
	}
	if err != nil {
		_ = f.Close() // the file is deleted
	} else if err = finish(f); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // finish may have moved it
	}
	return err
}
