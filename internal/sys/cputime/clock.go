//go:build linux || darwin || freebsd

package cputime

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

func threadTime() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now); err != nil {
		panic(fmt.Sprintf("cputime: read the clock of the thread: %v", err))
	}
	return time.Duration(now.Nano())
}
