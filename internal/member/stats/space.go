package stats

import "github.com/concord-kv/concord/internal/storage/vfs"

// Space is like [DiskSpace], but also measures a simulated disk. The size is not positive if it is
// unknown.
func Space(files vfs.FS, dir string) (size, free int64) {
	if simulated, ok := files.(interface{ Space() (size, free int64) }); ok {
		return simulated.Space()
	}
	return DiskSpace(dir)
}
