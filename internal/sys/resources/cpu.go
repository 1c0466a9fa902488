package resources

import (
	"fmt"
	"io/fs"
	"strings"
)

// CPUSeconds returns the CPU time after which Linux kills this process, or 0 without a limit.
func CPUSeconds(root fs.FS) (hard int64) {
	limits, _ := fs.ReadFile(root, "proc/self/limits")
	_, values, _ := strings.Cut(string(limits), "Max cpu time")
	_, _ = fmt.Sscan(values, new(string), &hard) // Go ignores the signal of the soft limit
	return hard
}
