package stats

import (
	"fmt"
	"os"
)

// ResidentMemory returns the resident memory of this process in bytes, or -1 if the system does not
// provide /proc.
func ResidentMemory() int64 {
	text, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return -1
	}
	var size, pages int64
	if _, err := fmt.Sscan(string(text), &size, &pages); err != nil {
		return -1
	}
	return pages * int64(os.Getpagesize())
}

// DiskFree returns how many bytes this process can write to the file system of dir, or -1 if that
// is unknown.
func DiskFree(dir string) int64 {
	_, free := DiskSpace(dir)
	return free
}
