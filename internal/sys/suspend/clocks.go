//go:build linux || darwin

package suspend

import (
	"fmt"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// measure returns a lower bound of the time for which the machine was suspended. It subtracts a
// clock that stops during a suspension from one that keeps running. The result is too low by the
// delay between the two clock readings.
func measure() time.Duration {
	var running, stopping int32 = 7, 1 // CLOCK_BOOTTIME, CLOCK_MONOTONIC
	if runtime.GOOS == "darwin" {
		running, stopping = 4, 8 // CLOCK_MONOTONIC_RAW, CLOCK_UPTIME_RAW
	}
	total := read(running)
	return total - read(stopping)
}

func read(clock int32) time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(clock, &ts); err != nil {
		panic(fmt.Sprintf("suspend: read clock %d: %v", clock, err))
	}
	return time.Duration(ts.Nano())
}
