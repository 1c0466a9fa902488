package backup

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// ErrInUse is the error of a data directory that another process uses.
var ErrInUse = vfs.ErrLocked

// FoundMember is a member whose data directory FindMembers has found.
type FoundMember struct {
	Dir, Name string
	InUse     bool // another process uses the directory
	Removed   bool // the member has left its cluster, or an operator has removed it
}

// FindMembers searches the directory parent for the data directories of the named cluster's
// members. The result is sorted by directory name.
func FindMembers(parent, cluster string) (found []FoundMember, err error) {
	fsys := vfs.OS()
	names, err := fsys.ReadDir(parent)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, name := range names {
		dir := filepath.Join(parent, name)
		f, err := memberfile.Load(fsys, dir)
		if err != nil || f.ClusterName != cluster {
			continue
		}
		removed := f.Left && len(f.RejoinAt) == 0 // with RejoinAt, the member joins again by itself
		isOldCopy := strings.Contains(name, ".aside-")
		if isOldCopy {
			continue
		}
		found = append(found, FoundMember{Dir: dir, Name: f.Name, InUse: InUse(dir), Removed: removed})
	}
	return found, err
}

// InUse reports whether a process uses the data directory.
func InUse(dir string) bool {
	locked, _ := vfs.IsLocked(filepath.Join(dir, "LOCK")) // after an error, the start of the member reports it
	return locked
}
