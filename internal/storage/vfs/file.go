package vfs

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
)

// ReadFile returns the content of a file.
func ReadFile(fsys FS, name string) (_ []byte, err error) {
	f, err := fsys.OpenFile(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	return io.ReadAll(io.NewSectionReader(f, 0, math.MaxInt64))
}

// ReplaceFile atomically and durably creates or replaces a file. A crash can leave the file
// name+".tmp", which the next call removes.
func ReplaceFile(fsys FS, name string, data []byte) error {
	temporary := name + ".tmp"
	_ = fsys.Remove(temporary) // O_EXCL reports a file that remains
	f, err := fsys.OpenFile(temporary, os.O_RDWR|os.O_CREATE|os.O_EXCL)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, 0)
	if err == nil { // without this sync before the rename, a power failure could leave the name with incomplete content
		err = f.Sync()
	}
	// Check that no other process has replaced the temporary file with its own. Otherwise, the
	// rename would publish the incomplete file of that process.
	if lostName(fsys, temporary, f) {
		return errors.Join(fmt.Errorf("%s: another process writes the same file", name), f.Close())
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = fsys.Rename(temporary, name)
	}
	if err != nil {
		_ = fsys.Remove(temporary) // the first error is the cause
		return err
	}
	return fsys.SyncDir(filepath.Dir(name))
}

// lostName reports whether the open file f was replaced, so that its path now leads to a different
// file. It returns false if it cannot tell.
func lostName(fsys FS, name string, f File) bool {
	named, err := fsys.OpenFile(name, os.O_RDONLY)
	if err != nil {
		return false
	}
	defer named.Close() // only opened
	return Distinct(named, f)
}
