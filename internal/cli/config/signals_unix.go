//go:build unix

package config

import (
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
)

// reloadSignals are the signals that 'concord run --signal' can send.
var reloadSignals = map[string]syscall.Signal{
	"HUP": syscall.SIGHUP, "INT": syscall.SIGINT, "QUIT": syscall.SIGQUIT, "TERM": syscall.SIGTERM,
	"USR1": syscall.SIGUSR1, "USR2": syscall.SIGUSR2, "WINCH": syscall.SIGWINCH,
}

func parseSignal(name string) (syscall.Signal, error) {
	s, ok := reloadSignals[strings.TrimPrefix(strings.ToUpper(name), "SIG")]
	if !ok {
		return 0, cmdutil.Usagef("invalid value %q for --signal: must be HUP, INT, QUIT, TERM, USR1, USR2 or WINCH", name)
	}
	return s, nil
}

// signalSender returns a function that sends the named signal to this process. childprocess.Run
// then forwards the signal to the child process. signalSender installs a handler, so that the
// signal does not terminate this process.
func signalSender(name string) (send func() error, err error) {
	s, err := parseSignal(name)
	if err != nil {
		return nil, err
	}
	signal.Reset(s)
	signal.Notify(make(chan os.Signal, 1), s) // it has no effect after the program has ended
	return func() error { return syscall.Kill(os.Getpid(), s) }, nil
}
