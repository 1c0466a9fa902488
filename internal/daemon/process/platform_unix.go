//go:build unix

package process

import (
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ignoreOutputSignals ignores two signals that output can cause. SIGPIPE would terminate the
// process after a write to a closed pipe. SIGTTOU would stop a background process that writes to
// the terminal.
func ignoreOutputSignals() { signal.Ignore(syscall.SIGPIPE, syscall.SIGTTOU) }

// ReuseSocket sets SO_REUSEPORT if port is true, and SO_REUSEADDR if address is true.
func ReuseSocket(fd uintptr, port, address bool) (err error) {
	if port {
		err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1)
	}
	if address && err == nil {
		err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	}
	return err
}

// MonotonicTime returns CLOCK_MONOTONIC.
func MonotonicTime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // cannot fail
	return time.Duration(now.Nano())
}
