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

// Raise makes this process die from Ctrl-C or Ctrl-\ if its child did, so that a calling shell
// script is interrupted too. Call it just before exiting with s.Code.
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

// ShareInterrupt sends SIGINT to the process group of this process if Ctrl-C has ended a program
// that had the terminal to itself. This process and its script then react as if they had received
// the key. Unlike [Status.Raise], it returns, after the context of [NotifyContext] has ended.
func (s Status) ShareInterrupt() {
	i := command.Load()
	endedByKey := s.KeyPressed && s.Code == 128+int(syscall.SIGINT)
	if i == nil || !endedByKey || Received() != 0 { // a second signal would prevent the cleanup
		return
	}
	if syscall.Kill(0, syscall.SIGINT) == nil {
		<-i.canceled
	}
}

// Received returns the signal that has ended the context of [NotifyContext], or 0.
func Received() syscall.Signal {
	i := command.Load()
	if i == nil {
		return 0
	}
	new(Options).interrupted() // waits until a pending signal is handled
	return syscall.Signal(i.signal.Load())
}

// RaiseInterrupt makes this process die from SIGINT, so that a calling shell script ends too.
func RaiseInterrupt() { exitBy(syscall.SIGINT) }

// startedIgnoringInterrupt is true if this process was started with SIGINT ignored, as the
// background commands of a script are. In that case, [signal.Reset] makes the process ignore SIGINT
// again.
var startedIgnoringInterrupt = signal.Ignored(syscall.SIGINT)

// exitBy terminates this process by sending it the signal s. If that is not possible, it exits with
// the code 128+s, which shells report for that signal.
func exitBy(s syscall.Signal) {
	// Do not raise SIGQUIT, because Go would print the stacks of all goroutines. Do not raise any
	// signal as PID 1, because that process cannot end itself with a signal.
	if s != syscall.SIGQUIT && os.Getpid() != 1 && (s != syscall.SIGINT || !startedIgnoringInterrupt) {
		signal.Reset(s)
		if syscall.Kill(os.Getpid(), s) == nil {
			time.Sleep(time.Second) // the signal ends this process in the meantime
		}
	}
	os.Exit(128 + int(s))
}

// blockedOutputTime is how long stdout or stderr may stay blocked after a signal has interrupted a
// command. The process then exits.
const blockedOutputTime = time.Second

// exitIfOutputBlocks ends this process with the given signal if stdout or stderr stays blocked for
// blockedOutputTime. It returns when ctx ends.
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
		// Count the output as blocked only if no child process is running, because this process
		// must not exit before its child.
		if err == nil && n < 2 && !programRuns() {
			blocked++
		} else {
			blocked = 0
		}
	}
	exitBy(s)
}
