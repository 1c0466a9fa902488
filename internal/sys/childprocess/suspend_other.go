//go:build unix && !linux

package childprocess

import (
	"os"
	"os/signal"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// idleSignals returns a signal channel that imitates the default action of SIGTSTP: it suspends
// this process. Package os/signal cannot restore the real default once it has caught the signal.
var idleSignals = sync.OnceValue(func() chan os.Signal {
	signals := make(chan os.Signal, 1)
	go func() {
		for range signals {
			stopIfResumable()
		}
	}()
	return signals
})

// catchSuspension sends the signals that would suspend this process to the channel instead.
func catchSuspension(signals chan<- os.Signal) {
	signal.Notify(signals, suspendSignals...)
	signal.Stop(idleSignals())
}

// releaseSuspension lets signals suspend this process again.
func releaseSuspension() { signal.Notify(idleSignals(), suspendSignals...) }

// suspendProcess suspends this process. If wholeGroup is true, it first sends the signal s to the
// other processes of its process group.
func suspendProcess(s syscall.Signal, wholeGroup bool, signals chan<- os.Signal) {
	if wholeGroup {
		signal.Ignore(s)
		defer catchSuspension(signals)
		_ = unix.Kill(0, s)
	}
	stopIfResumable()
}

// stopIfResumable suspends this process if a shell with job control started it. Without such a
// shell, nothing would resume this process.
func stopIfResumable() {
	if session, err := unix.Getsid(0); err == nil && session != unix.Getpgrp() {
		_ = unix.Kill(os.Getpid(), unix.SIGSTOP)
	}
}
