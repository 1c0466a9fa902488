//go:build unix

package childprocess

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// IgnoreReloads keeps SIGHUP from ending the context of [NotifyContext], until restore is called.
// Use it in a command whose program may reload its configuration at this signal: the sender cannot
// know whether the program runs at the moment. Calls can be nested.
//
// If the terminal is closed while no program runs, the context still ends.
func IgnoreReloads() (restore func()) {
	i := command.Load()
	if i == nil || signal.Ignored(syscall.SIGHUP) || i.ignoresReloads.Swap(true) {
		return func() {}
	}
	terminal := openTerminal(nil)
	hangups, done := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(hangups, syscall.SIGHUP)
	signal.Stop(i.hangup)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		if awaitClosedTerminal(terminal, hangups, done) {
			select {
			case i.hangup <- syscall.SIGHUP:
			default: // an earlier signal already ends the context
			}
		}
	})
	return func() {
		close(done)
		watcher.Wait()
		i.notify(i.hangup, syscall.SIGHUP)
		signal.Stop(hangups)
		terminal.close()
		i.ignoresReloads.Store(false)
	}
}

// awaitClosedTerminal returns true after a SIGHUP that comes from the end of the terminal, and that
// no program receives. It returns false when done is closed.
func awaitClosedTerminal(t *terminal, hangups <-chan os.Signal, done <-chan struct{}) bool {
	var check <-chan time.Time
	for {
		select {
		case <-done:
			return false
		case <-hangups:
			if !programRuns() {
				check = time.After(signalWait) // a shell signals its jobs just before the terminal closes
			}
		case <-check:
			if t.isClosed() {
				return true
			}
		}
	}
}

// programRuns reports whether [Run] is active.
func programRuns() bool {
	if !running.TryLock() {
		return true
	}
	running.Unlock()
	return false
}
