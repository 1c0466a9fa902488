package childprocess

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
)

// Signals and child processes belong to the whole process, so this state is global.
var (
	// exclusive is true if only Run starts child processes. This process can then adopt orphans, and
	// wait for any child.
	exclusive atomic.Bool
	// running is locked during Run if exclusive is true.
	running sync.Mutex
	// reloading is the number of running programs with [Options.Reloads].
	reloading atomic.Int32
)

// interruption is the cause of a context that a signal has ended.
type interruption struct{ signal syscall.Signal }

func (i interruption) Error() string { return i.signal.String() + " signal received" }
func (i interruption) Unwrap() error { return context.Canceled }

// NotifyContext returns a context that ends at SIGINT, SIGTERM, SIGHUP or SIGQUIT. While no program runs,
// a second signal ends this process immediately. One signal is sufficient if the output is blocked.
//
// Only the main function may call NotifyContext, and the process must then start all its children with
// [Run], one at a time. In return, Run adopts and reaps the orphans of the program.
func NotifyContext(parent context.Context) (ctx context.Context, stop func()) {
	exclusive.Store(true)
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT)
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it
		signal.Notify(signals, syscall.SIGHUP)
	}
	active, stop := context.WithCancel(parent)
	ctx, cancel := context.WithCancelCause(active)
	go func() {
		s := nextInterruption(active, signals)
		cancel(interruption{s})
		signal.Stop(signals)
		exitIfOutputBlocks(active, s)
	}()
	return ctx, stop
}

// nextInterruption returns the next signal that ends the command, or 0 if ctx has ended.
func nextInterruption(ctx context.Context, signals <-chan os.Signal) syscall.Signal {
	for {
		select {
		case <-ctx.Done():
			return 0
		case s := <-signals:
			if reloading.Load() == 0 || s != syscall.SIGHUP && s != syscall.SIGQUIT {
				return s.(syscall.Signal)
			}
		}
	}
}

// ExitOnSignal lets the signal that ends the context of [NotifyContext] end this process, until stop is
// called. It is for calls that block and accept no context, such as a read from a pipe. Deferred
// functions do not run.
func ExitOnSignal(ctx context.Context) (stop func()) {
	done := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() {
		defer close(done)
		var cause interruption
		if errors.As(context.Cause(ctx), &cause) {
			exitBy(cause.signal)
		}
	})
	return func() {
		if !cancel() {
			<-done
		}
	}
}
