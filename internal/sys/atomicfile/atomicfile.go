// Package atomicfile replaces files in one step: a reader finds the complete old or the complete
// new content, also after a power failure.
package atomicfile

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/posix"
)

// Options are the options of [Write].
type Options struct {
	// Access is the mode and the owner of the written file. By default, only the current user can
	// read the file.
	Access Access
	// Suffix gives the temporary file a fixed name: the target path plus Suffix. If a crash leaves
	// this file behind, the next write deletes it. Without Suffix, the temporary file has a hidden,
	// random name, which patterns such as *.conf do not match; see [RemoveLeftovers].
	Suffix string
	// NoSync omits the fsync calls. Use it for a file that need not survive a power failure,
	// because it is written again after each boot.
	NoSync bool

	public bool                    // the default mode is 0644, without the bits of the umask
	accept func(path string) error // checks the temporary file after it is closed, because some checks cannot read an open file
}

var errSecondWriter = errors.New("another process writes the same file")

// Write replaces the file at the given path atomically. It calls the function write to fill a
// temporary file, and then renames that file. If the path is a symbolic link, Write replaces the
// link, not its target.
func Write(path string, o Options, write func(*os.File) error) error {
	temporary, mode := filepath.Join(filepath.Dir(path), temporaryPrefix(path)+rand.Text()+".tmp"), fs.FileMode(0o600)
	if o.Suffix != "" {
		temporary = path + o.Suffix
		_ = os.Remove(temporary) // O_EXCL reports a file that remains
	}
	if o.public {
		mode = 0o644
	}
	f, err := os.OpenFile(temporary, os.O_RDWR|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	if err = o.Access.setFile(f); err == nil {
		err = write(f)
	}
	if err == nil && !o.NoSync {
		err = f.Sync()
	}
	if o.Suffix != "" && !HasName(f) {
		return errors.Join(fmt.Errorf("%s: %w", path, errSecondWriter), f.Close())
	}
	if err = errors.Join(err, f.Close()); err == nil && o.accept != nil {
		err = o.accept(temporary)
	}
	if err == nil {
		err = posix.Rename(temporary, path)
	}
	if err != nil {
		_ = os.Remove(temporary) // the first error is the cause
		return err
	}
	if o.NoSync {
		return nil
	}
	// Tolerate some errors of the directory sync: it requires the permission to list the directory,
	// and some file systems do not support it; see EINVAL in fsync(2).
	if err := vfs.OS().SyncDir(filepath.Dir(path)); !errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.EINVAL) {
		return err
	}
	return nil
}

// temporaryPrefix returns the start of the random names of the temporary files for path.
func temporaryPrefix(path string) string {
	digest := sha256.Sum256([]byte(filepath.Base(path)))
	return fmt.Sprintf(".concord-%x-", digest[:8])
}

// RemoveLeftovers deletes the temporary files that killed processes have left when they wrote path.
// These files can contain secrets. A concurrent [Write] of path would fail, so call RemoveLeftovers
// only as the sole writer. It ignores errors, because the files have no effect.
func RemoveLeftovers(path string) {
	dir, prefix := filepath.Dir(path), temporaryPrefix(path)
	files, _ := os.ReadDir(dir)
	for _, f := range files {
		if strings.HasPrefix(f.Name(), prefix) {
			_ = os.Remove(filepath.Join(dir, f.Name()))
		}
	}
}

// HasName reports whether the name with which f was opened still refers to f.
func HasName(f *os.File) bool {
	opened, err := f.Stat()
	named, missing := os.Lstat(f.Name())
	return err == nil && missing == nil && os.SameFile(opened, named)
}

// Bytes returns a callback for [Write] that fills the file with the given bytes.
func Bytes(data []byte) func(*os.File) error {
	return func(f *os.File) error {
		_, err := f.Write(data)
		return err
	}
}

// Replace atomically writes data to the file at path, following a symbolic link. An existing file
// keeps its mode and its access control list. It also keeps its owner if this process runs as root.
// A new file is readable only by its owner.
func Replace(path string, data []byte) error { return replace(path, data, Access{}) }

// ReplaceSecret is like [Replace], but always sets the mode 0600.
func ReplaceSecret(path string, data []byte) error {
	return replace(path, data, Access{Mode: new(fs.FileMode(0o600))})
}

func replace(path string, data []byte, access Access) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	if old, err := os.Stat(path); err == nil {
		access = access.orThatOf(path, old)
	}
	if os.Geteuid() != 0 {
		access.UID, access.GID = nil, nil
	}
	return Write(path, Options{Access: access}, Bytes(data))
}
