// Package childprocess runs a program for a command such as concord lock. The program behaves as if
// the user had started it directly: it uses the terminal, receives signals, and determines the exit
// code. In addition, the program and all processes that it started end when a context ends.
package childprocess

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// Options configures [Run]. The zero value is valid.
type Options struct {
	// Grace is the time from SIGTERM to SIGKILL after the context has ended; 0 means 5 seconds.
	Grace time.Duration
	// Deadline, if not nil, returns the latest time for SIGKILL; it has priority over Grace. The
	// result may change until the context ends. After a suspension (Ctrl-Z), Run checks Deadline
	// again, and kills the program instead of resuming it if the deadline has passed.
	Deadline func() time.Time
	// WholeGroup means that Run returns only after all processes in the process group have ended.
	// Otherwise, Run returns when the program has ended, and its background processes continue.
	WholeGroup bool
	// OnRemaining, if not nil, is called when the program has ended but its process group has not.
	OnRemaining func()
	// Interrupted is an optional context that ends when this process receives a signal such as
	// SIGINT. If this context ends before the program has started, Run does not start the program.
	// After the program has started, Run forwards signals to it.
	Interrupted context.Context
	// BeforeStop, if not nil, is called before Run forwards SIGINT, SIGTERM or SIGQUIT to the
	// program. Setting BeforeStop also changes the receiver of Ctrl-C: this process receives it
	// instead of the program, until the program first reads from the terminal.
	BeforeStop func()
}

const defaultGrace = 5 * time.Second

// Status describes how a program ended.
type Status struct {
	// Code is the exit code as a shell reports it: 128 plus the signal number if a signal ended the
	// program, 127 if the program was not found, and 126 if it could not be executed.
	Code int

	interrupted bool // by Ctrl-C
}

// Run starts the program and waits until it has ended. It returns an error only if it could not start
// the program. cmd must come from [exec.Command], and its Env, Dir, files and writers are used.
//
// The program runs in a new process group. If this process is in the foreground of a terminal, the new
// group is in the foreground instead, so the program can read from the terminal and receives Ctrl-C.
// Run forwards all other signals that this process receives. If the user suspends the program with
// Ctrl-Z, Run also suspends this process. When the user resumes this process, Run resumes the program.
//
// When ctx ends, Run sends SIGTERM to the whole process group, and then SIGKILL. It returns after all
// processes of the group have ended. On Linux and FreeBSD, the system also kills the program if this
// process ends first, for example after kill -9. The system does not kill the children of the program.
//
// A process that has left the process group, as daemons and the jobs of an interactive shell do, is not
// stopped.
func Run(ctx context.Context, cmd *exec.Cmd, o Options) (Status, error) {
	if errors.Is(cmd.Err, exec.ErrDot) {
		cmd.Err = nil // the user's PATH contains the current directory; a shell starts the program too
	}
	if o.Grace == 0 {
		o.Grace = defaultGrace
	}
	return run(ctx, cmd, o)
}

// Prepare performs the one-time initialization of [Run], so that Run starts and returns faster.
// Call it before acquiring a lock, so that the lock is held for a shorter time.
func Prepare() {
	// The first use of os.Process is slow: it starts a process to detect kernel features.
	if p, err := os.FindProcess(os.Getpid()); err == nil {
		_ = p.Release() // only closes a descriptor
	}
	prepareSignals()
}

func startStatus(err error) Status {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return Status{Code: 127}
	}
	return Status{Code: 126}
}

// interruptedStatus returns the result of Run for the case that a signal arrived before the program
// was started.
func interruptedStatus() Status { return Status{Code: 128 + int(syscall.SIGINT)} }
