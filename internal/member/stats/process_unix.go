//go:build unix

package stats

import (
	"time"

	"golang.org/x/sys/unix"
)

// CPUTime returns the CPU time that this process has used, or -1 if it is unknown.
func CPUTime() time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		return -1
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// DiskSpace returns the size of the file system of dir and its free space, in bytes, or -1 for
// both.
func DiskSpace(dir string) (size, free int64) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return -1, -1
	}
	return spaceOf(&s)
}

func spaceOf(s *unix.Statfs_t) (size, free int64) {
	if lacksInodes(s) { // without an inode, no file can use the space
		s.Bavail = 0
	}
	return int64(s.Blocks) * blockSize(s), int64(s.Bavail) * blockSize(s)
}

// LacksInodes reports whether the file system of dir has no free inode.
func LacksInodes(dir string) bool {
	var s unix.Statfs_t
	return unix.Statfs(dir, &s) == nil && lacksInodes(&s)
}

func lacksInodes(s *unix.Statfs_t) bool { return s.Files > 0 && s.Ffree == 0 }
