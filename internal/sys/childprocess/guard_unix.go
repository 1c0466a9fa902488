//go:build unix

package childprocess

import (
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

// guard is a watchdog process. It kills a child process and its descendants if the child's parent
// is killed, crashes or is suspended.
//
// The parent sends the child's process group and a deadline through a pipe. The guard kills the
// group when the deadline passes or the pipe is closed.
//
// A program without a deadline has a guard too, because it can run below a lock. The guard of that
// lock does not know the inner process group, and cannot find it after the parents have died.
type guard struct {
	cmd  *exec.Cmd
	pipe int // non-blocking, so that a suspended guard cannot block Run
	file *os.File
}

const (
	// markerVariable is the environment variable that tells the watchdog process ([guard]) which
	// processes to kill. Its value is family.marker, an entry that these processes have in their
	// environment.
	markerVariable = "MARKER"
	// messageSize is the size in bytes of a message to the watchdog process: a process group and a
	// deadline. It is small enough for an atomic write to a pipe.
	messageSize = 16
	// guardPrecision is the timing tolerance of the guard process, which kills the child process at
	// a deadline. The guard may act this much too early.
	guardPrecision = time.Millisecond
	// unlimitedTime is the time that the guard grants to a program without a deadline.
	unlimitedTime = 100 * 365 * 24 * time.Hour
)

// guardArgs is the command line of the watchdog process; see [guard]. It avoids the word "concord",
// so that 'pkill -f concord' spares the watchdog.
var guardArgs = []string{"lock-guard", "--guard"}

// [Run] starts this executable again as a guard, which kills the child process if its parent dies
// or is suspended. The guard begins here instead of in main, because the initializers of the other
// packages would double its memory.
func init() {
	if slices.Equal(os.Args, guardArgs) {
		guardFamily()
		os.Exit(0)
	}
}

// guardAvailable is true once this program has called [EnableGuard].
var guardAvailable atomic.Bool

// EnableGuard permits [Run] to start a guard. Only a main package can know that its executable may
// run a second time.
func EnableGuard() { guardAvailable.Store(true) }

// startGuard starts a [guard]: a helper process that kills the child process if this process dies
// or is suspended. It returns nil if the guard cannot start, for example because /proc is missing.
// The child then runs unguarded.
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

// stop kills only the watchdog process g. The supervised child process and its descendants keep
// running. g can be nil.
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

// awaitDeadline runs in the guard, a helper process that kills a process group at a deadline. Each
// message on standard input sets a new group and deadline. awaitDeadline returns the group once the
// deadline passes or the input is closed.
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
