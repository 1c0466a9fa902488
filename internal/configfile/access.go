package configfile

import (
	"fmt"
	"io/fs"
	"os"
)

// Access is the mode and the owner of a written file. A nil field has its default.
type Access struct {
	Mode     *fs.FileMode
	UID, GID *int
	// aclOf is the path of a file whose access control list is copied.
	aclOf string
}

// set changes an open file. It needs no permission for a property that the file already has.
func (a Access) set(f *os.File) error {
	if a.aclOf != "" { // first, because it changes the mode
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

func (a Access) setPath(path string) error {
	if a == (Access{}) {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return a.set(f)
}

// ofDirectory returns the access with which the readers of the files can list their directory. Only the current user
// can write there: another user could otherwise redirect the next write with a symbolic link.
func (a Access) ofDirectory() Access {
	if a == (Access{}) {
		return a
	}
	mode := fs.FileMode(0o700)
	if a.Mode != nil {
		mode |= *a.Mode&0o044 | *a.Mode&0o044>>2
	}
	if a.UID != nil && *a.UID != os.Geteuid() {
		mode |= 0o055
	}
	return Access{Mode: &mode, GID: a.GID}
}
