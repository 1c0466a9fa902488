package resources

import (
	"math"
	"os"

	"golang.org/x/sys/unix"
)

// OpenDescriptors returns the number of open file descriptors, or 0 if the number is unknown.
func OpenDescriptors() int {
	open, _ := os.ReadDir("/proc/self/fd")
	return max(0, len(open)-1) // without the descriptor that reads the directory
}

// DescriptorLimit returns the maximum number of open file descriptors, or 0 if the limit is
// unknown.
func DescriptorLimit() int {
	var l unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &l) != nil {
		return 0
	}
	return int(min(l.Cur, math.MaxInt32))
}
