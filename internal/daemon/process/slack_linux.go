package process

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The timer slack is the time by which Linux may delay the wake-up of a sleeping thread; see
// PR_SET_TIMERSLACK(2const).
const (
	defaultSlack = 50 * time.Microsecond
	memberSlack  = time.Millisecond
)

// IncreaseTimerSlack saves CPU time by letting Linux fire timers slightly later. It may re-exec the
// program, so call it at startup.
//
// The saving comes from the Go runtime's sysmon thread, which wakes every 20 µs during an fsync.
// Under light load, these wake-ups cause half of all context switches.
func IncreaseTimerSlack() {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// Keep a timer slack that the operator has set.
	if threadSlack() != defaultSlack {
		return
	}
	// The timer slack is only an optimization, so errors are not reported.
	_, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(memberSlack), 0)
	if errno == syscall.ENOTSUP {
		executeAgainWithSlack()
	}
}

// executeAgainWithSlack sets the Linux timer slack (how late timers may fire), and re-executes the
// program. It returns only if that fails.
func executeAgainWithSlack() {
	program, err := exec.LookPath(os.Args[0]) // with this path, the process keeps its name
	if err != nil || !isRunningProgram(program) {
		return
	}
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(memberSlack), 0, 0, 0)
	if threadSlack() != memberSlack {
		return // the program would execute itself without end
	}
	// Re-execute the program, so that all threads inherit the timer slack. With cgo, there is no
	// other way to set it for the threads that Go starts before main.
	_ = unix.Exec(program, os.Args, os.Environ())
}

// threadSlack returns how long Linux may delay the timers of the calling thread (the "timer
// slack"), or 0 if this is unknown.
func threadSlack() time.Duration {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		return 0
	}
	return time.Duration(slack)
}

// isRunningProgram reports whether path is the executable of this process. Even os.Args[0] may not
// be: the parent process can set it freely, or start the program through a dynamic loader.
func isRunningProgram(path string) bool {
	running, err := os.Stat("/proc/self/exe")
	if err != nil {
		return false
	}
	named, err := os.Stat(path)
	return err == nil && os.SameFile(named, running)
}
