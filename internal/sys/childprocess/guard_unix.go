//go:build unix

package childprocess

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// guard is a second process that kills the program and its descendants if this process cannot, because this process was killed, has crashed
// or is suspended. The guard reads the process group and the deadline from a pipe. It acts when the deadline passes or the pipe is closed.
type guard struct {
	cmd  *exec.Cmd
	pipe int // non-blocking, so that a suspended guard cannot block Run
	file *os.File
}

const (
	// markerVariable is the name of an environment variable of the guard process. Its value is family.marker, by which the guard recognizes
	// the descendants of the program that it must kill.
	markerVariable = "MARKER"
	// messageSize is the size in bytes of a message to the guard, which contains the process group and the deadline. A write of
	// this size to a pipe is atomic.
	messageSize = 16
	// guardPrecision is the maximum time by which the guard process may kill the program before the deadline.
	guardPrecision = time.Millisecond
)

// guardArgs are the arguments of a guard. They omit the name of the executable, so that a command such as pkill -f does not
// kill both processes. A test binary that does not call [RunGuard] rejects the flag --guard, instead of running its tests.
var guardArgs = []string{"lock-guard", "--guard"}

// guardAvailable is true if this executable calls RunGuard.
var guardAvailable atomic.Bool

// RunGuard does the work of the guard process and exits, if [Run] has started this process as a guard.
// Otherwise, it returns immediately. The main function must call it first, or Run starts no guard.
func RunGuard() {
	if slices.Equal(os.Args, guardArgs) {
		guardFamily()
		os.Exit(0)
	}
	guardAvailable.Store(true)
}

// newMarker returns an environment variable (NAME=VALUE) for one program. On Linux, this variable identifies the program's descendants even
// after their parent has ended. Its name is unique, so that a nested 'concord lock' does not overwrite it.
func newMarker() string { return "LOCK_GUARD_" + rand.Text() + "=1" }

// startGuard starts the guard process, which kills the program if this process cannot. It returns nil if the start fails, for example
// without /proc. The program then runs without a guard.
func startGuard(f *family) *guard {
	if !guardAvailable.Load() {
		return nil
	}
	path := "/proc/self/exe" // also valid after an upgrade has replaced the file
	if runtime.GOOS != "linux" {
		path, _ = os.Executable() // Start fails without a path
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil
	}
	defer r.Close()
	g := &guard{file: w, pipe: int(w.Fd()), cmd: &exec.Cmd{
		Path: path, Args: guardArgs, Env: []string{"GOMAXPROCS=1", markerVariable + "=" + f.marker}, Stdin: r,
		SysProcAttr: &syscall.SysProcAttr{Setsid: true}, // signals for the job do not reach it
	}}
	if unix.SetNonblock(g.pipe, true) != nil || g.cmd.Start() != nil {
		_ = w.Close()
		return nil
	}
	if f.unrelated != nil {
		f.unrelated[g.cmd.Process.Pid] = true
	}
	return g
}

func (g *guard) send(group int, deadline time.Time) {
	message := binary.NativeEndian.AppendUint64(nil, uint64(group))
	message = binary.NativeEndian.AppendUint64(message, uint64(systemClock()+time.Until(deadline)))
	_, _ = unix.Write(g.pipe, message) // fails only if the guard was killed or suspended
}

// stop kills the guard process. The program that it guards and the program's descendants keep running. g can be nil.
func (g *guard) stop() {
	if g != nil {
		_ = g.cmd.Process.Kill()
		_ = g.cmd.Wait()
		_ = g.file.Close()
	}
}

// systemClock returns a monotonic time that is the same in all processes.
func systemClock() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // cannot fail
	return time.Duration(now.Nano())
}

func guardFamily() {
	signal.Ignore(endSignals...) // a service manager sends SIGTERM to all processes of a service
	f := family{group: awaitDeadline(), marker: os.Getenv(markerVariable)}
	for range 100 { // repeated for processes that start in between; some processes cannot be killed
		f.signalAll(syscall.SIGKILL)
		time.Sleep(10 * time.Millisecond)
		if f.allEnded() {
			return
		}
	}
}

// awaitDeadline runs in the guard process. It reads messages with a deadline and a process group from standard input, until the most recent
// deadline has passed or the input is closed. It returns the process group to kill.
func awaitDeadline() int {
	group, deadline := noGroup, time.Duration(math.MaxInt64)
	for {
		timeout := min(time.Hour, max(0, deadline-systemClock()))
		n, err := unix.Poll([]unix.PollFd{{Fd: 0, Events: unix.POLLIN}}, int(timeout.Milliseconds()))
		switch {
		case errors.Is(err, unix.EINTR), n == 0 && timeout >= guardPrecision:
			continue
		case n <= 0:
			return group
		}
		var message [messageSize]byte
		if n, _ := os.Stdin.Read(message[:]); n != messageSize {
			return group
		}
		group, deadline = int(binary.NativeEndian.Uint64(message[:])), time.Duration(binary.NativeEndian.Uint64(message[8:]))
	}
}
