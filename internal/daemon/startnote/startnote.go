// Package startnote keeps the cause of the last failed start for 'concord doctor' on the same
// machine. A member without its settings or its secret cannot tell the others, and may not know its
// data directory. Errors cost only this explanation, and are ignored.
package startnote

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/sys/posix"
)

// Note describes a failed start.
type Note struct {
	Member string    `json:"member"` // empty if the settings do not name it
	Cause  string    `json:"cause"`  // contains no secret
	Time   time.Time `json:"time"`
}

const fileName = "failed-start.json"

// serviceDir is the CacheDirectory of the systemd unit.
const serviceDir = "/var/cache/concord"

// ownPath returns "" if the user has no cache directory.
func ownPath() string {
	if os.Getenv("CACHE_DIRECTORY") == serviceDir {
		return filepath.Join(serviceDir, fileName)
	}
	dir, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "concord", fileName)
}

// Write replaces the note of this user. It waits at most a second, because a home can hang.
func Write(member, cause string) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		write(ownPath(), Note{Member: member, Cause: cause, Time: time.Now()})
	}()
	select {
	case <-done:
	case <-time.After(time.Second):
	}
}

func write(path string, n Note) {
	if path == "" || !isOwnDir(filepath.Dir(path)) { // sudo can keep the home of another user
		return
	}
	data, _ := json.Marshal(n)
	_ = os.MkdirAll(filepath.Dir(path), 0o700)
	_ = atomicfile.Write(path, atomicfile.Options{NoSync: true}, atomicfile.Bytes(data))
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

// Remove deletes the note of this user, unless it is about another member.
func Remove(member string) {
	if read(ownPath()).MayConcern(member) {
		_ = os.Remove(ownPath())
	}
}

// Latest returns the newer of the notes of this user and of the service, or the zero value.
func Latest() Note {
	own, ofService := read(ownPath()), read(filepath.Join(serviceDir, fileName))
	if ofService.Time.After(own.Time) {
		return ofService
	}
	return own
}

// MayConcern reports whether n exists, and names no other member.
func (n Note) MayConcern(member string) bool {
	isAboutOther := n.Member != "" && n.Member != member
	return n.Cause != "" && !isAboutOther
}

func read(path string) (n Note) {
	const maxBytes = 16 << 10
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() || info.Size() > maxBytes {
		return Note{}
	}
	if data, err := os.ReadFile(path); err != nil || json.Unmarshal(data, &n) != nil {
		return Note{}
	}
	return n
}
