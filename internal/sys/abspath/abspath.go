// Package abspath makes paths independent of later changes of the working directory.
package abspath

import (
	"os"
	"path/filepath"
	"runtime"
)

// Of returns the absolute path of the file that path names now. The file does not have to exist. An empty path stays empty.
//
// Of returns a relative path unchanged if the process may not enter a parent of its working directory, as after 'sudo -u'.
// Only the relative path works then.
func Of(path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	absolute, err := resolve(path)
	if err != nil {
		return path
	}
	return absolute
}

func resolve(path string) (string, error) {
	if runtime.GOOS == "windows" { // a path can also be relative to a drive
		return filepath.Abs(path)
	}
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	// Resolve symbolic links before joining the paths. If dir is a link, filepath.Join takes ".." to mean the parent of the link. The
	// kernel uses the parent of the link's target.
	dir, err = filepath.EvalSymlinks(dir)
	return filepath.Join(dir, path), err
}
