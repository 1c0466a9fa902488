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

// IncreaseTimerSlack sets the timer slack of all threads, unless the operator has chosen one. It ignores errors, because the slack
// only saves CPU time. It can execute the program again, so call it only before a command has begun.
//
// The monitor thread of the Go runtime wakes up every 20 µs during each fsync. With the default slack, it causes about half of all
// context switches of a member with few callers.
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

// executeAgainWithSlack replaces the process with the same program, whose threads all inherit the slack. A build with cgo has no
// other way to change the threads that Go has started before main. The function returns only after a failure.
func executeAgainWithSlack() {
	program, err := programPath()
	if err != nil {
		return
	}
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(memberSlack), 0, 0, 0)
	if threadSlack() != memberSlack {
		return // the program would execute itself without end
	}
	_ = unix.Exec(program, os.Args, os.Environ())
}

// threadSlack returns the timer slack of the calling thread, or 0 if it is unknown.
func threadSlack() time.Duration {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		return 0
	}
	return time.Duration(slack)
}

// programPath returns a path of the running program. It prefers the path by which the program was called, such as a link with
// the name etcd, so that the process keeps its name.
func programPath() (string, error) {
	running, err := os.Stat("/proc/self/exe")
	if err != nil {
		return "", err
	}
	called, _ := exec.LookPath(os.Args[0]) // after an error, the next check fails
	if info, err := os.Stat(called); err == nil && os.SameFile(info, running) {
		return called, nil
	}
	return os.Executable()
}
