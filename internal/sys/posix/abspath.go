package posix

import (
	"os"
	"path/filepath"
	"runtime"
)

// AbsPath converts path to an absolute path, based on the current working directory. The file need
// not exist. An empty path stays empty.
//
// After 'sudo -u', for example, the process may lack access to a parent of its working directory.
// An absolute path would not work then, so AbsPath returns path unchanged.
func AbsPath(path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	absolute, err := joinWithWorkingDir(path)
	if err != nil {
		return path
	}
	return absolute
}

func joinWithWorkingDir(path string) (string, error) {
	if runtime.GOOS == "windows" { // a path can also be relative to a drive
		return filepath.Abs(path)
	}
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	// Resolve symbolic links before joining the paths. If dir is a link, filepath.Join takes ".."
	// to mean the parent of the link. The kernel uses the parent of the link's target.
	dir, err = filepath.EvalSymlinks(dir)
	return filepath.Join(dir, path), err
}
