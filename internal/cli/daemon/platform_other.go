//go:build !unix

package daemon

import (
	"errors"
	"io"
	"os"
	"time"
)

// ignoreOutputSignals does nothing, because writing output causes no signals on this system.
func ignoreOutputSignals() {}

// crashSafeStderr returns os.Stderr. On this OS, a panic blocks if standard error is blocked.
func crashSafeStderr() io.Writer { return os.Stderr }

// ReuseSocket fails if one of the options is requested.
func ReuseSocket(_ uintptr, port, address bool) error {
	if port || address {
		return errors.New("--socket-reuse-port and --socket-reuse-address are not supported on this system")
	}
	return nil
}

// MonotonicTime is needed only for systemd.
func MonotonicTime() time.Duration { return 0 }
