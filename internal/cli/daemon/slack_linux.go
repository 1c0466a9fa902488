package daemon

import (
	"os"
	"os/exec"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// defaultSlack is the default timer slack of Linux: the maximum delay of a timer. See
	// PR_SET_TIMERSLACK in prctl(2).
	defaultSlack = 50 * time.Microsecond
	// memberSlack is the timer slack of a member, whose shortest timer is 20 ms.
	memberSlack = time.Millisecond
)

// IncreaseTimerSlack saves about 8 % of the CPU time of a put. While a goroutine is in a system
// call, such as fsync, the monitor thread of the Go runtime sleeps repeatedly for 20 µs. With more
// timer slack it wakes up less often.
//
// A thread inherits its slack from the thread that created it, and the monitor thread exists before
// main. Therefore this function executes the program again, in the same process and with the same
// arguments. It does nothing if the slack was changed from outside, for example by a service
// manager, or if an error occurs. With a single CPU it does nothing, because the monitor thread
// must then react quickly when a goroutine waits for the disk.
//
// It must be called before the program reads or opens anything.
func IncreaseTimerSlack() {
	if runtime.GOMAXPROCS(0) == 1 {
		return
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil || slack != int(defaultSlack) {
		return
	}
	program, err := programPath()
	if err == nil && unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(memberSlack), 0, 0, 0) == nil {
		_ = unix.Exec(program, os.Args, os.Environ()) // it returns only if it fails
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(defaultSlack), 0, 0, 0)
	}
}

// programPath returns the path of this program. If possible, it is the path by which the program
// was called, so that tools such as pgrep find the same name.
func programPath() (string, error) {
	own, err := os.Executable()
	if err != nil {
		return "", err
	}
	called, err := exec.LookPath(os.Args[0])
	if err != nil {
		return own, nil
	}
	a, errA := os.Stat(called)
	b, errB := os.Stat(own)
	if errA == nil && errB == nil && os.SameFile(a, b) {
		return called, nil
	}
	return own, nil
}
