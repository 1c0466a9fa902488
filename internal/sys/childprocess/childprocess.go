// Package childprocess runs a program for a command such as concord lock. The program behaves as if
// the user had started it directly: it uses the terminal, receives signals, and determines the exit
// code. In addition, the program and all processes that it started end when a context ends.
package childprocess

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// Options configures [Run]. The zero value is valid.
type Options struct {
	// Grace is the time from SIGTERM to SIGKILL when [Run] terminates the program because the
	// context has ended; 0 means 5 seconds. It does not apply if the user stops the program with a
	// signal.
	Grace time.Duration
	// Deadline, if not nil, returns the time at which the child process is killed, regardless of
	// Grace. The deadline may be extended until Run's context ends.
	//
	// A watchdog process enforces the deadline, even while the parent is suspended. If the parent
	// is killed, the watchdog kills the child and its descendants.
	Deadline func() time.Time
	// WholeGroup makes Run wait for all processes in the program's process group, even after the
	// program has exited normally. Without it, these background processes keep running after Run
	// has returned.
	WholeGroup bool
	// Supervised means that only the program itself does the work, so that its background
	// processes cannot replace it. If the program fails, Run terminates the descendants that still
	// run a second later. They would otherwise keep a lock, or occupy the next program's ports.
	//
	// After exit code 0, Run waits for the process group as long as an outer command, such as
	// concord lock, waits for this process. That command does not know the group.
	Supervised bool
	// FollowsInner and AnnouncesEnd connect two commands, of which the inner one is the program of
	// the outer one. If the inner command outlives its own program, the outer one calls OnExit and
	// OnResult at the end of that program. They have no effect on Windows.
	//
	// Set AnnouncesEnd only with Supervised, in a command that never starts its program again.
	FollowsInner, AnnouncesEnd bool
	// OnStart, if not nil, is called in the goroutine of Run after the program has started. It must
	// not block.
	OnStart func()
	// OnExit, if not nil, is called as soon as the program has ended, even if its descendants still
	// run. It must not block. With FollowsInner, it can be called twice.
	OnExit func()
	// OnResult, if not nil, is called after OnExit, as soon as Run can tell a failure from a
	// requested stop. It may cancel the context of Run, to terminate the descendants.
	OnResult func(Status)
	// OnRemaining is called if the child has exited, but other processes of its group still run a
	// second later. The default writes a line to the child's standard error.
	OnRemaining func()
	// Interrupted is an optional context that a signal such as SIGINT cancels. If it is already
	// canceled, Run does not start the child process. Once the child has started, Run forwards
	// signals to the child instead.
	Interrupted context.Context
	// BeforeStop, if not nil, is called before Run forwards SIGINT, SIGTERM or SIGQUIT to the child
	// process. This includes Ctrl-C, but only until the child reads from the terminal. After that,
	// Ctrl-C goes directly to the child.
	BeforeStop func()
	// OnStopping, if not nil, is called once when the user stops the child with a signal, such as
	// Ctrl-C. Run calls it before stopping the child's process group. It is not called on Windows.
	OnStopping func()
	// Finish, if not nil, lets the child process finish its work after the first SIGINT or SIGTERM.
	// Run does not forward that signal, but calls Finish in another goroutine. Finish has no effect
	// on Windows.
	//
	// Set BeforeStop too, or Ctrl-C can go directly to the child.
	Finish func()
	// Signals is an optional channel. Run sends each signal from it to the program, but not to the
	// program's children.
	Signals <-chan os.Signal
}

const defaultGrace = 5 * time.Second

// Status describes how a program ended.
type Status struct {
	// Code is the exit code as a shell reports it: 128 plus the signal number if a signal ended the
	// program, 127 if the program was not found, and 126 if it could not be executed.
	Code int
	// KeyPressed is true if the user seems to have ended the child process with Ctrl-C or Ctrl-\.
	// This is inferred from the exit code. While the child controls the terminal, its parent does
	// not receive these signals.
	KeyPressed bool
	// StopForwarded is true if Run has forwarded SIGINT, SIGTERM, SIGQUIT or SIGHUP to the program
	// or to the rest of its process group. The code 0 then does not show that the work is complete.
	StopForwarded bool
	// StopRequested is true if the user has asked the program to end, with SIGINT, SIGTERM, SIGQUIT
	// or a key, or by closing the terminal. Its end is then no failure, whatever the code is.
	StopRequested bool
	// RemainingStopped is true if Run has terminated processes that still ran after the end of the
	// program. The code 0 then does not show that their work is complete.
	RemainingStopped bool

	keyboard syscall.Signal // SIGINT or SIGQUIT if a key of the terminal ended the program; otherwise 0
	direct   bool           // whether only the program's process group received that signal
}

// Run starts the program and waits until it has ended. It returns an error only if it could not
// start the program. cmd must come from [exec.Command], and its Env, Dir, files and writers are
// used.
//
// The program runs in a new process group. That group controls the terminal from the start, or, if
// this process is part of a pipeline, as soon as the program uses the terminal. Run forwards
// signals to the program. If the program is suspended, for example with Ctrl-Z, Run also suspends
// this process. When the user resumes this process, Run resumes the program.
//
// When ctx ends, Run sends SIGTERM and then SIGKILL to the program and its descendants, and returns
// after they have ended. Without [Options.Deadline], the descendants outside the process group
// receive SIGTERM only after the group has ended. After a normal exit, they continue, as daemons
// must.
//
// If the user asks the program to stop, for example with SIGTERM, its whole process group has as
// much time as it needs: the program is often only a script that has started a server. The other
// descendants end afterwards. Run reports each use of SIGKILL on the standard error of the program.
//
// Only on Linux does Run find descendants outside the process group. If this process ends first,
// for example after kill -9, a watchdog process kills the process group; see [EnableGuard].
func Run(ctx context.Context, cmd *exec.Cmd, o Options) (Status, error) {
	if errors.Is(cmd.Err, exec.ErrDot) {
		cmd.Err = nil // the user's PATH contains the current directory; a shell starts the program too
	}
	if f := File(cmd.Stdin); f != nil {
		cmd.Stdin = f // the program reads the file itself, not a copy of its data
	}
	removeFilters(cmd)
	if o.Grace == 0 {
		o.Grace = defaultGrace
	}
	if command.Load() != nil {
		running.Lock()
		defer running.Unlock()
	}
	return run(ctx, cmd, o)
}

// RunHelper runs a short command. It may be called while [Run] is active. The command gets no
// terminal and no forwarded signals. When the command exits or ctx ends, its process group and all
// descendants are killed.
func RunHelper(ctx context.Context, cmd *exec.Cmd) (Status, error) {
	removeFilters(cmd)
	return runHelper(ctx, cmd)
}

// A Filter is an output that changes only the text of this process. A program gets the writer
// behind it, because the program would otherwise see a pipe instead of the terminal.
type Filter interface{ Unfiltered() io.Writer }

func removeFilters(cmd *exec.Cmd) {
	if filter, ok := cmd.Stdout.(Filter); ok {
		cmd.Stdout = filter.Unfiltered()
	}
	if filter, ok := cmd.Stderr.(Filter); ok {
		cmd.Stderr = filter.Unfiltered()
	}
}

// Prepare performs the one-time initialization of [Run], so that Run starts and returns faster.
// Call it before acquiring a lock, so that the lock is held for a shorter time.
func Prepare() {
	// Use os.Process once now, because its first use is slow: Go starts an extra process to detect
	// kernel features.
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

// notifyExit calls OnExit, if it is set.
func (o *Options) notifyExit() {
	if o.OnExit != nil {
		o.OnExit()
	}
}

// notifyResult calls OnResult, if it is set, but only once.
func (o *Options) notifyResult(status Status) {
	if o.OnResult != nil {
		o.OnResult(status)
		o.OnResult = nil
	}
}
