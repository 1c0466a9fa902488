package vfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// CopyOwner gives path, and everything in it, the same owner as the given fs.FileInfo. It does
// nothing unless this process runs as root. When root replaces files, CopyOwner keeps them
// accessible to their previous owner.
func CopyOwner(path string, like fs.FileInfo) error {
	user, group, ok := Owner(like)
	if !ok || os.Geteuid() != 0 {
		return nil
	}
	return filepath.WalkDir(path, func(name string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Lchown(name, user, group))
	})
}
