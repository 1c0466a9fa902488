package atomicfile

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Access is the mode and the owner of a written file. A nil field has its default.
type Access struct {
	Mode     *fs.FileMode
	UID, GID *int
	// aclOf is the path of a file whose access control list is copied.
	aclOf string
}

// setFile applies the mode, the owner and the access control list of the receiver to an open file.
// It skips a mode or owner that the file already has, so that the process needs no permission to
// set it.
func (a Access) setFile(f *os.File) error {
	if a.aclOf != "" { // copy the list first, because that also changes the mode of the file
		if err := copyACL(a.aclOf, f); err != nil {
			return fmt.Errorf("copy the access control list: %w", err)
		}
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	differs := func(want, have *int) int {
		if want == nil || have != nil && *want == *have {
			return -1 // Chown does not change it
		}
		return *want
	}
	current := accessOf(info)
	if uid, gid := differs(a.UID, current.UID), differs(a.GID, current.GID); uid != -1 || gid != -1 {
		if err := f.Chown(uid, gid); err != nil {
			return fmt.Errorf("set the owner: %w", err)
		}
	}
	if a.Mode != nil && *a.Mode != *current.Mode {
		return f.Chmod(*a.Mode)
	}
	return nil
}

// Set applies the mode and the owner of the receiver to an existing file or directory.
func (a Access) Set(path string) error {
	if a == (Access{}) {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return a.setFile(f)
}

// HasDefaultOwner reports whether the file at path has the owner and group that a new file would
// get. It ignores the owner if a.UID is set, and the group if a.GID is set.
func (a Access) HasDefaultOwner(path string) bool {
	info, fileErr := os.Stat(path)
	parent, err := os.Stat(filepath.Dir(path))
	if fileErr != nil || err != nil {
		return false
	}
	newGroup := os.Getegid()
	if parent.Mode()&fs.ModeSetgid != 0 || runtime.GOOS != "linux" { // see open(2)
		_, newGroup, _ = vfs.Owner(parent)
	}
	user, group, known := vfs.Owner(info)
	// Accept the file if the operating system does not report its owner.
	return !known || (a.UID != nil || user == os.Geteuid()) && (a.GID != nil || group == newGroup)
}

func accessOf(info fs.FileInfo) Access {
	a := Access{Mode: new(info.Mode().Perm())}
	if user, group, ok := vfs.Owner(info); ok {
		a.UID, a.GID = &user, &group
	}
	return a
}

// orThatOf returns a copy of the receiver. It fills the unset fields of the copy with the mode, the
// owner and the access control list of the existing file at path.
func (a Access) orThatOf(path string, info fs.FileInfo) Access {
	kept := accessOf(info)
	return Access{Mode: cmp.Or(a.Mode, kept.Mode), UID: cmp.Or(a.UID, kept.UID), GID: cmp.Or(a.GID, kept.GID), aclOf: path}
}
