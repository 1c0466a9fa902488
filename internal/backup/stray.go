package backup

import (
	"path/filepath"
	"strings"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// FindStray looks for data directories that the user probably meant instead of the configured one
// (the last argument):
//   - a parent of the configured directory
//   - a restored backup that no member has used yet
//
// It searches the base directory and two levels below it, and skips what it cannot read.
func FindStray(base, own string) []FoundMember {
	return findStray(vfs.OS(), filepath.Clean(base), filepath.Clean(own), 2)
}

func findStray(fsys vfs.FS, dir, own string, levels int) (found []FoundMember) {
	if dir == own || strings.Contains(filepath.Base(dir), ".aside-") {
		return nil
	}
	if f, err := memberfile.Load(fsys, dir); err == nil {
		containsOwn := strings.HasPrefix(own, dir+string(filepath.Separator))
		isMember := f.ClusterID != 0 && !f.Left
		isUnusedRestore := f.StartCount == 0
		ignoredByMistake := containsOwn || isUnusedRestore
		if isMember && ignoredByMistake {
			return []FoundMember{{Dir: dir, Name: f.Name}}
		}
		return nil
	}
	if levels == 0 {
		return nil
	}
	names, _ := fsys.ReadDir(dir)
	for _, name := range names {
		found = append(found, findStray(fsys, filepath.Join(dir, name), own, levels-1)...)
	}
	return found
}
