package startnote

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/sys/posix"
)

// serviceDir is the CacheDirectory of the systemd unit.
const serviceDir = "/var/cache/concord"

// fileTimeout limits the wait for a file system that hangs.
const fileTimeout = time.Second

func isService() bool { return os.Getenv("CACHE_DIRECTORY") == serviceDir }

// ownPath returns "" if the user has no cache directory.
func ownPath(name string) string {
	if isService() {
		return filepath.Join(serviceDir, name)
	}
	cache, err := os.UserCacheDir()
	dir := filepath.Join(cache, "concord")
	if err != nil || !isOwnDir(dir) { // sudo can keep the home of another user
		return ""
	}
	return filepath.Join(dir, name)
}

// isOwnDir reports whether dir, or else its nearest existing parent, belongs to this user.
func isOwnDir(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil {
		parent := filepath.Dir(dir)
		return parent != dir && isOwnDir(parent)
	}
	return posix.IsOwn(info)
}

func write(path string, content any) error {
	if path == "" {
		return fs.ErrNotExist
	}
	data, err := json.Marshal(content)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, atomicfile.Options{NoSync: true}, atomicfile.Bytes(data))
}

// read returns the zero value for a missing or invalid file.
func read[T any](path string) (none T) {
	const maxBytes = 16 << 10
	f, _, err := openRegular(path)
	if err != nil {
		return none
	}
	defer f.Close()
	var content T
	if json.NewDecoder(io.LimitReader(f, maxBytes)).Decode(&content) != nil {
		return none
	}
	return content
}

// openRegular refuses links and pipes, because root reads in the directories of other users.
func openRegular(path string) (*os.File, fs.FileInfo, error) {
	named, err := os.Lstat(path)
	if err != nil || !named.Mode().IsRegular() {
		return nil, nil, fs.ErrNotExist
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, err
	}
	if opened, err := f.Stat(); err != nil || !os.SameFile(opened, named) {
		return nil, nil, errors.Join(fs.ErrNotExist, f.Close())
	}
	return f, named, nil
}

// Blocks reports whether path is a pipe, or cannot be opened in time. It takes no data from a pipe.
func Blocks(path string) bool {
	return !within(fileTimeout, func() bool {
		if f, _, err := openRegular(path); err == nil {
			_ = f.Close()
		}
		info, err := os.Stat(path)
		return err != nil || info.Mode()&fs.ModeNamedPipe == 0
	})
}

// within returns the result of f, or the zero value after the timeout. f then keeps running.
func within[T any](timeout time.Duration, f func() T) (result T) {
	done := make(chan T, 1)
	go func() { done <- f() }()
	select {
	case result = <-done:
	case <-time.After(timeout):
	}
	return result
}
