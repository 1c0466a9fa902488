package childprocess

import (
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// suspendable reports whether Ctrl-Z may suspend this process. It returns false if SIGTSTP was
// already ignored when the process started. A shell ignores this signal for commands that it cannot
// resume, such as those in $(...).
var suspendable = sync.OnceValue(func() bool {
	const ignore = 1 // SIG_IGN
	return swapHandler(syscall.SIGTSTP, nil) != ignore
})

// suspensions returns the suspend signals, such as SIGTSTP, that [Run] catches.
func suspensions() []os.Signal {
	return slices.DeleteFunc(slices.Clone(suspendSignals), func(s os.Signal) bool { return s == syscall.SIGTSTP && !suspendable() })
}

// catchSuspension sends the signals that would suspend this process to the channel instead.
func catchSuspension(signals chan<- os.Signal) { signal.Notify(signals, suspensions()...) }

// releaseSuspension lets signals suspend this process again.
func releaseSuspension() {
	for _, s := range suspensions() {
		restoreDefault(s.(syscall.Signal))
	}
}

// restoreDefault restores the default action of s. [signal.Reset] cannot do this for the signals of
// job control: it leaves a handler that discards them.
func restoreDefault(s syscall.Signal) {
	signal.Ignore(s) // the next signal.Notify installs its handler again
	swapHandler(s, &action{})
}

// action is a buffer that is large enough for the struct sigaction of any architecture. The zero
// value means SIG_DFL.
type action [8]uintptr

// swapHandler returns the current handler of the signal s. If the parameter next is not nil, it
// also installs it as the new action for s.
func swapHandler(s syscall.Signal, next *action) uintptr {
	var previous action
	handler, setSize := 0, uintptr(8)
	if strings.HasPrefix(runtime.GOARCH, "mips") {
		handler, setSize = 1, 16
	}
	_, _, _ = unix.RawSyscall6(unix.SYS_RT_SIGACTION, uintptr(s), uintptr(unsafe.Pointer(next)), uintptr(unsafe.Pointer(&previous)),
		setSize, 0, 0)
	return previous[handler]
}

// suspendProcess suspends this process, or its whole process group, with the given signal. It
// returns after SIGCONT. The calling goroutine must be locked to its thread.
func suspendProcess(s syscall.Signal, wholeGroup bool, signals chan<- os.Signal) {
	if !suspendable() {
		return
	}
	restoreDefault(s)
	defer catchSuspension(signals)
	// Send the stop signal to this thread while the signal is blocked. The kernel delivers it as
	// soon as it is unblocked, so this function cannot return before the process is suspended.
	var blocked, before unix.Sigset_t
	blocked.Val[0] = 1 << (s - 1)
	_ = unix.PthreadSigmask(unix.SIG_BLOCK, &blocked, &before)
	_ = unix.Tgkill(os.Getpid(), unix.Gettid(), s)
	if wholeGroup {
		// Send the stop signal to the whole process group. This process has already signaled
		// itself, but it stops only once, because SIGCONT discards pending stop signals.
		_ = unix.Kill(0, s)
	}
	// The process is suspended here. In an orphaned process group, the kernel discards the signal
	// instead.
	_ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
}
