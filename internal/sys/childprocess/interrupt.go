package childprocess

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// These variables are global, because signal handlers and child processes belong to the whole
// operating system process.
var (
	// The variable command holds the signal state of the CLI command. It is nil until main calls
	// NotifyContext. From then on, this package adopts orphans and may reap any child process, so
	// no other package may start one.
	command atomic.Pointer[interruption]
	// running is locked during Run if command is set.
	running sync.Mutex
)

// interruption receives the signals that end a command.
type interruption struct {
	ctx context.Context
	// signal is the signal that has ended ctx, or 0.
	signal atomic.Int32
	always chan os.Signal // SIGINT and SIGTERM
	// These channels let [Options.interrupted] wait until a pending signal has been handled:
	//   - A send on "idle" blocks while a signal is being handled.
	//   - "canceled" is closed once ctx and all its child contexts are canceled.
	idle, canceled chan struct{}
	// These channels receive SIGHUP and SIGQUIT, unless the process ignores these signals, or
	// [ReleaseHangup] is in effect.
	hangup, quit chan os.Signal
	// ignoresReloads is true while [IgnoreReloads] decides which SIGHUP reaches the channel hangup.
	ignoresReloads atomic.Bool
}

// NotifyContext returns a context that ends at SIGINT, SIGTERM, SIGHUP or SIGQUIT. While no child
// process runs, a second signal ends this process at once. One signal is enough if this process is
// stuck writing output.
//
// Only main may call NotifyContext, because it makes [Run] adopt and reap orphaned processes.
// Afterwards, start children only with Run, one at a time, or with [RunHelper].
func NotifyContext(parent context.Context) (ctx context.Context, stop func()) {
	active, stop := context.WithCancel(parent)
	ctx, cancel := context.WithCancel(active)
	i := &interruption{
		ctx: ctx, always: make(chan os.Signal, 1), hangup: make(chan os.Signal, 1), quit: make(chan os.Signal, 1),
		idle: make(chan struct{}), canceled: make(chan struct{}),
	}
	signal.Notify(i.always, syscall.SIGINT, syscall.SIGTERM)
	i.notifyOptional()
	command.Store(i)
	go func() {
		s := i.await(active)
		i.signal.Store(int32(s.(syscall.Signal)))
		cancel()
		close(i.canceled)
		if s == syscall.SIGHUP { // for a closed terminal, both the shell and the system can send it
			signal.Notify(make(chan os.Signal, 1), s)
		}
		// Ignore a second SIGTERM for one second, because timeout(1) sends the signal to the
		// process and again to its group.
		if s == syscall.SIGTERM {
			repeated := make(chan os.Signal, 1)
			signal.Notify(repeated, s)
			time.AfterFunc(time.Second, func() { signal.Stop(repeated) })
		}
		signal.Stop(i.always)
		i.stopOptional()
		exitIfOutputBlocks(active, s.(syscall.Signal))
	}()
	return ctx, stop
}

// await waits until an OS signal interrupts this process, and returns the signal. It returns signal
// 0 if ctx ends first.
func (i *interruption) await(ctx context.Context) os.Signal {
	for {
		select {
		case s := <-i.always:
			return s
		case s := <-i.hangup:
			return s
		case s := <-i.quit:
			return s
		case <-ctx.Done():
			return syscall.Signal(0)
		case <-i.idle:
		}
	}
}

// interrupted reports whether a signal has canceled [Options.Interrupted]. Call it after
// signal.Notify, to detect a signal that came too early to be forwarded to the child.
func (o *Options) interrupted() bool {
	// Wait until pending signals have been handled.
	if i := command.Load(); i != nil {
		idle := i.idle
		if len(i.always)+len(i.hangup)+len(i.quit) > 0 {
			idle = nil
		}
		select {
		case idle <- struct{}{}:
		case <-i.canceled:
		}
	}
	return o.Interrupted != nil && o.Interrupted.Err() != nil
}

func (i *interruption) notifyOptional() {
	i.notify(i.hangup, syscall.SIGHUP)
	i.notify(i.quit, syscall.SIGQUIT)
}

func (i *interruption) stopOptional() {
	signal.Stop(i.hangup)
	signal.Stop(i.quit)
}

func (i *interruption) notify(c chan<- os.Signal, s os.Signal) {
	if i.ctx.Err() == nil && !signal.Ignored(s) { // nohup ignores SIGHUP
		signal.Notify(c, s)
	}
}

// ReleaseHangup prevents SIGHUP and SIGQUIT from ending the context of [NotifyContext], until
// restore is called. Use it in a command that handles SIGHUP itself.
func ReleaseHangup() (restore func()) {
	i := command.Load()
	if i == nil {
		return func() {}
	}
	i.stopOptional()
	return i.notifyOptional
}

// ExitOnSignal lets signals such as SIGINT end the process, instead of only canceling the context
// of [NotifyContext]. This lasts until stop() is called. Use it around blocking calls that accept
// no context.
//
// The optional callback runs before the exit. Deferred functions do not.
func ExitOnSignal(cleanup func()) (stop func()) {
	i := command.Load()
	if i == nil {
		return func() {}
	}
	done := make(chan struct{})
	cancel := context.AfterFunc(i.ctx, func() {
		defer close(done)
		if s := i.signal.Load(); s != 0 {
			if cleanup != nil {
				cleanup()
			}
			exitBy(syscall.Signal(s))
		}
	})
	return func() {
		if !cancel() {
			<-done
		}
	}
}
