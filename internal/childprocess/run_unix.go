//go:build unix

package childprocess

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
	"time"
)

// forwarded lists the signals that Run forwards to the program, except those that this process ignores.
var forwarded = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGCONT,
}

const (
	// firstPoll and maxPoll limit the time between two checks whether the process group has ended.
	firstPoll, maxPoll = time.Millisecond, 100 * time.Millisecond
	// outputTime is the maximum time to wait for more output after the program has ended. The limit
	// is needed because another process can keep the output pipe open.
	outputTime = time.Second
)

// process is a running program. Only the goroutine of Run uses it.
type process struct {
	Options
	cmd      *exec.Cmd
	group    int       // the process group; also the process ID of the program
	terminal *terminal // nil if this process has no controlling terminal

	signals chan os.Signal
	kill    <-chan time.Time // when to send SIGKILL; nil if the processes need not end
	poll    <-chan time.Time // when to check whether the group has ended
	delay   time.Duration    // until the next poll
	status  Status           // valid if ended
	ended   bool             // whether the program has ended; other processes can still run
	// foreground is true if the program must get control of the terminal whenever the shell runs
	// this process in the foreground.
	foreground bool
}

// prepareSignals permanently installs handlers for the signals that Run forwards and that Go
// ignores by default. Run then does not need to install and remove these handlers. Each such change
// would cost two thread switches in the Go runtime.
func prepareSignals() {
	for _, s := range []os.Signal{syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGCONT} {
		if !signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
}

func run(ctx context.Context, cmd *exec.Cmd, o Options) (Status, error) {
	p := &process{Options: o, cmd: cmd, signals: make(chan os.Signal, 16), delay: firstPoll}
	signal.Notify(p.signals, slices.DeleteFunc(slices.Clone(forwarded), signal.Ignored)...)
	defer signal.Stop(p.signals)
	if o.Interrupted != nil && o.Interrupted.Err() != nil {
		return interruptedStatus(), context.Cause(o.Interrupted)
	}
	if ctx.Err() != nil {
		return Status{Code: 126}, context.Cause(ctx)
	}
	p.terminal = openTerminal()
	defer p.terminal.close()
	changes, err := p.start()
	if err != nil {
		return startStatus(err), err
	}
	p.wait(ctx, changes)
	p.cmd.WaitDelay = outputTime
	_ = p.cmd.Wait() // only closes the pipes, because start has read the status
	return p.status, nil
}

// start starts the program. The returned channel receives a status each time that the program is
// suspended, and a final status when the program ends.
func (p *process) start() (<-chan syscall.WaitStatus, error) {
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	setDeathSignal(p.cmd.SysProcAttr)
	p.foreground = p.BeforeStop == nil
	if p.foreground && p.terminal.isForeground() {
		p.cmd.SysProcAttr.Foreground, p.cmd.SysProcAttr.Ctty = true, p.terminal.fd
		p.terminal.lent = true
	}
	started, changes := make(chan error), make(chan syscall.WaitStatus)
	go func() {
		runtime.LockOSThread() // the system sends the death signal when this thread ends
		defer runtime.UnlockOSThread()
		err := p.cmd.Start()
		if errors.Is(err, syscall.ENOEXEC) { // a script without a #! line; shells run it with sh
			p.cmd = withShell(p.cmd)
			err = p.cmd.Start()
		}
		started <- err
		if err == nil {
			waitForChanges(p.cmd.Process.Pid, changes)
		}
	}()
	if err := <-started; err != nil {
		p.terminal.reclaim()
		return nil, err
	}
	p.group = p.cmd.Process.Pid
	return changes, nil
}

func withShell(cmd *exec.Cmd) *exec.Cmd {
	return &exec.Cmd{
		Path: "/bin/sh", Args: append([]string{"/bin/sh", cmd.Path}, cmd.Args[1:]...),
		Env: cmd.Env, Dir: cmd.Dir, Stdin: cmd.Stdin, Stdout: cmd.Stdout, Stderr: cmd.Stderr, ExtraFiles: cmd.ExtraFiles,
		SysProcAttr: cmd.SysProcAttr,
	}
}

func waitForChanges(pid int, changes chan<- syscall.WaitStatus) {
	for {
		var status syscall.WaitStatus
		_, err := syscall.Wait4(pid, &status, syscall.WUNTRACED, nil)
		if errors.Is(err, syscall.EINTR) {
			continue
		}
		changes <- status
		if err != nil || !status.Stopped() {
			return
		}
	}
}

// wait returns after the program has ended. If WholeGroup is set or ctx has ended, wait returns
// only after all other processes of the process group have ended too.
func (p *process) wait(ctx context.Context, changes <-chan syscall.WaitStatus) {
	canceled := ctx.Done()
	for {
		select {
		case status := <-changes:
			if status.Stopped() {
				p.suspend(ctx, status.StopSignal())
				continue
			}
			p.setEnded(status)
			if !p.WholeGroup && p.kill == nil && ctx.Err() == nil || groupEnded(p.group) {
				return
			}
			if p.OnRemaining != nil && ctx.Err() == nil {
				p.OnRemaining()
			}
			p.poll = time.After(p.delay)
		case <-p.poll:
			if groupEnded(p.group) {
				return
			}
			p.delay = min(2*p.delay, maxPoll)
			p.poll = time.After(p.delay)
		case s := <-p.signals:
			p.forward(ctx, s.(syscall.Signal))
		case <-canceled:
			canceled = nil
			p.terminate()
		case <-p.kill:
			p.signal(syscall.SIGKILL)
			p.kill = time.After(maxPoll) // again, for processes that started in between
		}
	}
}

func (p *process) setEnded(status syscall.WaitStatus) {
	p.ended = true
	p.status.Code = status.ExitStatus()
	if status.Signaled() {
		p.status.Code = 128 + int(status.Signal())
		p.status.interrupted = status.Signal() == syscall.SIGINT && p.terminal.isLent()
	}
	p.terminal.reclaim()
}

// terminate sends SIGTERM to the group, and sets the time of SIGKILL.
func (p *process) terminate() {
	grace := p.Grace
	if p.Deadline != nil {
		grace = min(grace, time.Until(p.Deadline()))
	}
	p.kill = time.After(grace)
	if grace <= 0 {
		p.signal(syscall.SIGKILL)
		return
	}
	p.signal(syscall.SIGTERM)
	p.signal(syscall.SIGCONT) // a stopped process does not receive SIGTERM
}

func (p *process) forward(ctx context.Context, s syscall.Signal) {
	switch {
	case s == syscall.SIGCONT:
		p.continueProgram(ctx)
	case p.ended && (s == syscall.SIGINT || s == syscall.SIGTERM || s == syscall.SIGHUP):
		p.terminate() // background processes of a shell script ignore SIGINT
	default:
		if p.BeforeStop != nil && (s == syscall.SIGINT || s == syscall.SIGTERM || s == syscall.SIGQUIT) {
			p.BeforeStop()
		}
		p.signal(s)
	}
}

// suspend is called after a signal has suspended the program, for example after Ctrl-Z. It suspends
// this process too, so that the shell regains control of the terminal.
func (p *process) suspend(ctx context.Context, by syscall.Signal) {
	if p.terminal == nil || p.kill != nil {
		return // SIGCONT to the program continues it
	}
	background := by == syscall.SIGTTIN || by == syscall.SIGTTOU
	p.foreground = p.foreground || background
	if background && p.terminal.isForeground() || !p.terminal.hasShell() {
		// Resume the program instead of suspending this process. There are two cases. In the first,
		// the shell has already moved this process to the foreground, without sending SIGCONT. In
		// the second, there is no shell that could resume this process.
		p.continueProgram(ctx)
		return
	}
	p.terminal.reclaim()
	_ = syscall.Kill(0, syscall.SIGTSTP) // all processes of the job, as the terminal does
}

// continueProgram continues the program after this process was suspended. If the deadline has passed in
// the meantime, continueProgram kills the program instead.
func (p *process) continueProgram(ctx context.Context) {
	if p.Deadline != nil && !time.Now().Before(p.Deadline()) {
		p.signal(syscall.SIGKILL)
		return
	}
	if ctx.Err() != nil {
		return // terminate continues the program
	}
	if !p.ended && p.foreground && p.terminal.isForeground() {
		p.terminal.lend(p.group)
	}
	p.signal(syscall.SIGCONT)
}

// signal sends s to all processes of the group. An error means that the group has ended.
func (p *process) signal(s syscall.Signal) { _ = syscall.Kill(-p.group, s) }

// Raise ends this process with SIGINT if Ctrl-C ended the program. Otherwise, it does nothing. The
// signal also interrupts a shell script that started this process, as if the script had started the
// program directly. Call Raise immediately before this process exits with s.Code.
func (s Status) Raise() {
	if !s.interrupted {
		return
	}
	signal.Reset(syscall.SIGINT)
	if syscall.Kill(0, syscall.SIGINT) == nil {
		time.Sleep(time.Second) // the signal ends this process in the meantime
	}
}

// reapGroup reaps the zombie processes in the process group that are children of this process.
// These can include orphans: if this process has PID 1 in a container, it becomes the parent of all
// orphans.
func reapGroup(group int) {
	for {
		if pid, err := syscall.Wait4(-group, nil, syscall.WNOHANG, nil); pid <= 0 && !errors.Is(err, syscall.EINTR) {
			return
		}
	}
}
