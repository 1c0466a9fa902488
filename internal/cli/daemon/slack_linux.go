package daemon

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The timer slack is the time by which Linux may delay the wake-up of a sleeping thread; see PR_SET_TIMERSLACK(2const).
const (
	defaultSlack = 50 * time.Microsecond
	memberSlack  = time.Millisecond
)

// IncreaseTimerSlack lets Linux delay thread wake-ups longer, unless the operator has set a slack. This only saves CPU time, so errors
// are ignored. It may re-exec the program: call it before a command begins.
//
// With the default slack, Go's monitor thread causes about half of the context switches of a member with few callers, because it wakes
// every 20 µs during an fsync.
func IncreaseTimerSlack() {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if threadSlack() != defaultSlack {
		return
	}
	_, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(memberSlack), 0)
	if errno == syscall.ENOTSUP {
		executeAgainWithSlack()
	}
}

// executeAgainWithSlack sets the Linux timer slack (how late timers may fire), and executes the program again so that all threads
// inherit the setting. With cgo, there is no other way to set it for the threads that Go starts before main. The function returns only
// after a failure.
func executeAgainWithSlack() {
	program, err := exec.LookPath(os.Args[0]) // with this path, the process keeps its name
	if err != nil || !isRunningProgram(program) {
		return
	}
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(memberSlack), 0, 0, 0)
	if threadSlack() != memberSlack {
		return // the program would execute itself without end
	}
	_ = unix.Exec(program, os.Args, os.Environ())
}

// threadSlack returns how long Linux may delay the timers of the calling thread (the "timer slack"), or 0 if this is unknown.
func threadSlack() time.Duration {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		return 0
	}
	return time.Duration(slack)
}

// isRunningProgram reports whether the kernel has started this process from the file at path. The first argument of a process can
// name any other file, and the kernel may have started a dynamic loader instead.
func isRunningProgram(path string) bool {
	running, err := os.Stat("/proc/self/exe")
	if err != nil {
		return false
	}
	named, err := os.Stat(path)
	return err == nil && os.SameFile(named, running)
}
