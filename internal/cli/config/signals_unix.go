//go:build unix

package config

import (
	"os"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/internal/input/usererr"
)

// reloadSignals are the signals that 'concord run --signal' can send.
var reloadSignals = map[string]syscall.Signal{
	"HUP": syscall.SIGHUP, "INT": syscall.SIGINT, "QUIT": syscall.SIGQUIT, "TERM": syscall.SIGTERM,
	"USR1": syscall.SIGUSR1, "USR2": syscall.SIGUSR2, "WINCH": syscall.SIGWINCH,
}

func parseSignal(name string) (os.Signal, error) {
	s, ok := reloadSignals[strings.TrimPrefix(strings.ToUpper(name), "SIG")]
	if !ok {
		return nil, usererr.Usagef("invalid value %q for --signal: must be HUP, INT, QUIT, TERM, USR1, USR2 or WINCH", name)
	}
	return s, nil
}
