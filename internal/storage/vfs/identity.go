package vfs

import (
	"errors"
	"os"
)

// Identity identifies a file or a directory independently of its name, so that a replacement with
// the same name can be detected. The zero value means that the identity is unknown.
type Identity struct {
	info  os.FileInfo // on the real file system
	entry entry       // in a Mem
}

// Identify returns the identity of the file or directory with the given name. If the file system
// does not support it, the error matches errors.ErrUnsupported.
func Identify(fsys FS, name string) (Identity, error) {
	if i, ok := fsys.(interface {
		Identify(name string) (Identity, error)
	}); ok {
		return i.Identify(name)
	}
	return Identity{}, errors.ErrUnsupported
}

// IsKnown reports whether [Identify] has succeeded.
func (i Identity) IsKnown() bool { return i.info != nil || i.entry.exists() }

// Same reports whether both identities are known and equal.
func (i Identity) Same(other Identity) bool {
	if i.entry.exists() {
		return i.entry == other.entry
	}
	return os.SameFile(i.info, other.info)
}

func (osFS) Identify(name string) (Identity, error) {
	info, err := os.Stat(name)
	// On Windows, the file's ID is looked up by name only at the first call of os.SameFile. Force
	// this lookup now, because the name can later refer to another file.
	_ = os.SameFile(info, info)
	return Identity{info: info}, err
}

// Identify returns the identity of a file or directory. A file that is deleted and created again
// gets a different identity.
func (m *Mem) Identify(name string) (Identity, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if d := m.dir(memPath(name)); d != nil {
		return Identity{entry: entry{dir: d}}, nil
	}
	e := m.place(name).entry()
	if !e.exists() {
		return Identity{}, notExist("stat", name)
	}
	return Identity{entry: e}, nil
}
