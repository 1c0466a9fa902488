//go:build unix

package replica

import (
	"fmt"
	"runtime"

	"golang.org/x/sys/unix"
)

// boottime returns a monotonic time in nanoseconds that keeps advancing while the computer is
// suspended. On macOS, CLOCK_MONOTONIC has this property.
func boottime() int64 {
	clock := int32(unix.CLOCK_MONOTONIC)
	if runtime.GOOS == "linux" {
		clock = 7 // CLOCK_BOOTTIME, which other systems do not have
	}
	var ts unix.Timespec
	if err := unix.ClockGettime(clock, &ts); err != nil {
		panic(fmt.Sprintf("replica: read clock %d: %v", clock, err))
	}
	return ts.Nano()
}
