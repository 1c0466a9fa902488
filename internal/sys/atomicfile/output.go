package atomicfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// Output is a generated file that another program reads. The file is rewritten only if its content
// changes.
type Output struct {
	// Path is the path of the file. If it is a symbolic link, the target of the link is replaced.
	Path string
	// Access is the mode and the owner of the file. By default, an existing file keeps them, and a
	// new file gets the mode 0644 minus the umask.
	Access Access
}

// maxLinks is the number of symbolic links that Linux follows in a path.
const maxLinks = 40

// Target resolves the symbolic links in o.Path. It returns the resulting path and its file
// information, which is nil if the file does not exist.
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

// Replace atomically writes data to the file, and reports whether the content has changed. New
// content first goes to a temporary file in the same directory. The callback accept gets the path
// of that file, and can reject it with an error. After any error, the old file remains.
func (o Output) Replace(data []byte, accept func(path string) error) (changed bool, _ error) {
	path, old, err := o.Target()
	if err != nil {
		return false, err
	}
	access := o.Access
	if old != nil {
		if content, err := os.ReadFile(path); err == nil && bytes.Equal(content, data) {
			return false, access.Set(path)
		}
		access = access.orThatOf(path, old)
	}
	err = Write(path, Options{Access: access, accept: accept, public: access.Mode == nil}, Bytes(data))
	if errors.Is(err, syscall.EBUSY) {
		err = fmt.Errorf("%w: a mount point cannot be replaced; mount the directory of the file instead", syscall.EBUSY)
	}
	return err == nil, err
}
