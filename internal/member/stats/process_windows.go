package stats

import (
	"time"

	"golang.org/x/sys/windows"
)

// CPUTime returns -1, because the CPU time is unknown.
func CPUTime() time.Duration { return -1 }

// DiskSpace returns the size of the file system of dir and its free space, in bytes, or -1 for
// both.
func DiskSpace(dir string) (size, free int64) {
	path, err := windows.UTF16PtrFromString(dir + `\`) // the name of a network share must end with a backslash
	if err != nil {
		return -1, -1
	}
	var available, total uint64
	if err := windows.GetDiskFreeSpaceEx(path, &available, &total, nil); err != nil {
		return -1, -1
	}
	return int64(total), int64(available)
}

// LacksInodes returns false, because the number of inodes is unknown.
func LacksInodes(string) bool { return false }
