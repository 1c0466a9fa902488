//go:build unix

package childprocess

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Raise ends this process if Ctrl-C or Ctrl-\ ended the program. Otherwise, it does nothing. The
// signal also interrupts a shell script that started this process, as if the script had started the
// program directly. Call Raise immediately before this process exits with s.Code.
func (s Status) Raise() {
	if s.keyboard == 0 {
		return
	}
	if s.direct {
		signal.Notify(make(chan os.Signal, 1), s.keyboard)
		_ = syscall.Kill(0, s.keyboard)
		if s.keyboard == syscall.SIGQUIT {
			os.Exit(s.Code) // exit while the handler is installed, so that Go does not print all stacks for SIGQUIT
		}
	}
	exitBy(s.keyboard)
}

// startedIgnoringInterrupt is true if this process was started with SIGINT ignored, as the background commands of a script are. In that
// case, [signal.Reset] makes the process ignore SIGINT again.
var startedIgnoringInterrupt = signal.Ignored(syscall.SIGINT)

// exitBy ends this process with the signal s, or else with the exit code that shells report for s.
func exitBy(s syscall.Signal) {
	// Do not raise SIGQUIT, because Go would print the stacks of all goroutines. Do not raise any signal as PID 1, because that process
	// cannot end itself with a signal.
	if s != syscall.SIGQUIT && os.Getpid() != 1 && (s != syscall.SIGINT || !startedIgnoringInterrupt) {
		signal.Reset(s)
		if syscall.Kill(os.Getpid(), s) == nil {
			time.Sleep(time.Second) // the signal ends this process in the meantime
		}
	}
	os.Exit(128 + int(s))
}

// blockedOutputTime is how long an interrupted command waits for the reader of its output.
const blockedOutputTime = time.Second

// exitIfOutputBlocks is called after the signal s has interrupted a command. It ends this process with s if standard output or standard
// error stays blocked while no child program runs, because the command would otherwise hang in its write. It returns when ctx ends.
func exitIfOutputBlocks(ctx context.Context, s syscall.Signal) {
	ticker := time.NewTicker(blockedOutputTime / 10)
	defer ticker.Stop()
	for blocked := 0; blocked < 10; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		n, err := unix.Poll([]unix.PollFd{{Fd: 1, Events: unix.POLLOUT}, {Fd: 2, Events: unix.POLLOUT}}, 0)
		if err == nil && n < 2 && running.TryLock() {
			running.Unlock()
			blocked++
		} else {
			blocked = 0
		}
	}
	exitBy(s)
}
