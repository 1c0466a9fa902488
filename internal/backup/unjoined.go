package backup

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// RemoveUnjoined removes the identity of a member that has only waited for its cluster, so that [Restore] accepts
// dir. It changes nothing if dir contains anything else.
func RemoveUnjoined(dir string) error {
	fsys := vfs.OS()
	names, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !slices.Contains(names, memberfile.Name) {
		return nil
	}
	if err != nil {
		return err
	}
	unlock, err := lock(fsys, dir, true)
	if err != nil {
		return err
	}
	started, err := Started(dir)
	if err == nil && !started && !slices.Contains(names, "wal") && !slices.Contains(names, "snap") {
		path := filepath.Join(dir, memberfile.Name)
		if err = removeAll(fsys, path+".tmp"); err == nil { // see memberfile.Save
			err = fsys.Remove(path)
		}
	}
	return errors.Join(err, unlock())
}
