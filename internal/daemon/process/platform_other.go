//go:build !unix

package process

import (
	"errors"
	"io"
	"os"
	"time"
)

// ignoreOutputSignals does nothing, because writing output causes no signals on this system.
func ignoreOutputSignals() {}

// crashSafeStderr returns plain os.Stderr. Unlike the Unix version, it cannot keep a panic from
// hanging while standard error is blocked.
func crashSafeStderr() io.Writer { return os.Stderr }

// ReuseSocket returns an error if --socket-reuse-port (port) or --socket-reuse-address (address) is
// set. This operating system supports neither.
func ReuseSocket(_ uintptr, port, address bool) error {
	if port || address {
		return errors.New("--socket-reuse-port and --socket-reuse-address are not supported on this system")
	}
	return nil
}

// MonotonicTime returns 0. Only systemd needs this time, and this system has no systemd.
func MonotonicTime() time.Duration { return 0 }
