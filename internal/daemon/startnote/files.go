package startnote

import (
	"encoding/json"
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
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() || info.Size() > maxBytes {
		return none
	}
	var content T
	if data, err := os.ReadFile(path); err != nil || json.Unmarshal(data, &content) != nil {
		return none
	}
	return content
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
