//go:build unix

package childprocess

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

const (
	// Run polls until all descendants of the child process have exited. firstPoll and maxPoll are
	// the shortest and the longest polling interval.
	firstPoll, maxPoll = time.Millisecond, 100 * time.Millisecond
	// inspectInterval is how often Run checks whether the child process, or one of its descendants,
	// is waiting to use the terminal.
	inspectInterval = 500 * time.Millisecond
	// outputTime is the maximum time to wait for more output after the program has ended. The limit
	// is needed because another process can keep the output pipe open.
	outputTime = time.Second
	// remainingTime is how long descendants may outlive the child process before Run reports them,
	// or terminates them because of a failure. Some helpers exit just after their parent, such as a
	// log filter or those of Python's multiprocessing.
	remainingTime = time.Second
	// signalWait is how long Run waits, after a signal has killed the child, to see whether this
	// process is signaled too. systemd sends SIGTERM to both processes, and the stop must not look
	// like a crash if the child gets it first.
	signalWait = 200 * time.Millisecond
)

// process is the state of the child process that [Run] has started. Only the goroutine of Run uses
// it.
type process struct {
	Options
	family
	cmd      *exec.Cmd
	terminal *terminal      // nil if this process has no controlling terminal
	guard    *guard         // nil if it could not start
	notice   net.PacketConn // see announceTermination; can be nil

	signals  chan os.Signal
	children chan os.Signal   // SIGCHLD
	kill     <-chan time.Time // when to send SIGKILL; nil if the processes need not end
	poll     <-chan time.Time // when to check whether the descendants have ended
	extend   <-chan time.Time // when to send the deadline to the guard
	resume   <-chan time.Time // when to continue the program if no SIGCONT arrives
	inspect  <-chan time.Time // when to check whether a descendant waits for the terminal
	delay    time.Duration    // until the next poll
	reports  sync.WaitGroup   // the calls of OnRemaining and Finish

	innerEnds  chan int // the exit code of the program of an inner command; see startFollowing
	innerEnded bool     // whether that program has ended while its command still ran

	status  Status    // valid if ended
	endedAt time.Time // valid if ended
	ended   bool      // whether the program has ended; other processes can still run
	// sent contains the signals that Run has sent to the program, either to forward them or to
	// terminate the program.
	sent map[syscall.Signal]bool
	// finishingSince is when Run called [Options.Finish]. Run does this at the first SIGINT or
	// SIGTERM, instead of forwarding that signal to the child process.
	finishingSince time.Time
	// stoppingSince is when the user first asked the program to end, or zero.
	stoppingSince time.Time
	// sparesOthers is true while Run terminates only the process group. The other descendants
	// follow.
	sparesOthers bool
	// killed is true if Run has sent SIGKILL to a process that was still running.
	killed bool
	// halted is true if the child process was suspended, and this process has not resumed it yet.
	halted bool
	// suspending is true if this process has forwarded a suspend signal to the child process.
	suspending bool
	// foreground is true if the child process needs the terminal. It then gets the terminal
	// whenever this process is the shell's foreground job.
	foreground bool
}

func run(ctx context.Context, cmd *exec.Cmd, o Options) (Status, error) {
	runtime.LockOSThread() // the system sends the death signal when this thread ends
	defer runtime.UnlockOSThread()
	p := &process{
		Options: o, family: family{group: noGroup}, cmd: cmd, delay: firstPoll, sent: map[syscall.Signal]bool{},
		signals: make(chan os.Signal, 32), children: make(chan os.Signal, 1),
	}
	if o.OnRemaining == nil {
		p.OnRemaining = func() {
			printLine(cmd, "%s has ended, but processes that it started are still running; waiting until they end. "+
				"A further signal kills them", cmd.Args[0])
		}
	}
	defer p.reports.Wait()
	p.catchSignals()
	defer p.releaseSignals()
	if o.interrupted() {
		return interruptedStatus(), context.Cause(o.Interrupted)
	}
	if ctx.Err() != nil {
		return Status{Code: 126}, context.Cause(ctx)
	}
	if command.Load() != nil {
		p.adoptOrphans()
		reapBetweenPrograms()
	}
	if o.Deadline != nil {
		p.marker = newMarker()
		cmd.Env = append(cmd.Environ(), p.marker)
	}
	p.guard = startGuard(&p.family)
	defer p.guard.stop()
	p.extendGuard()
	p.terminal = openTerminal(p.signals)
	defer p.terminal.close()
	stopFollowing, err := p.startFollowing()
	defer stopFollowing()
	if err != nil {
		return startStatus(err), err
	}
	if o.OnStart != nil {
		o.OnStart()
	}
	defer p.closeNotice()
	p.wait(ctx)
	killReason := p.killReason()
	p.cmd.WaitDelay = outputTime
	_ = p.cmd.Wait() // only closes the pipes, because collect has read the status
	if killReason != "" {
		p.report(func() { printLine(cmd, "killed the processes of %s, because %s", cmd.Args[0], killReason) })
	}
	return p.status, nil
}

func printLine(cmd *exec.Cmd, format string, args ...any) {
	if cmd.Stderr != nil {
		fmt.Fprintf(cmd.Stderr, "concord: "+format+"\n", args...)
	}
}

// killReason explains why the program or its descendants were killed with SIGKILL. It returns "" if
// this package did not kill them.
func (p *process) killReason() string {
	expired := p.Deadline != nil && time.Until(p.Deadline()) < guardPrecision
	endedByForce := p.kill != nil || p.status.Code == 128+int(syscall.SIGKILL)
	switch {
	case expired && endedByForce:
		return "the lock was about to expire"
	case p.killed:
		return fmt.Sprintf("they had not ended %v after SIGTERM", p.Grace)
	}
	return ""
}

func (p *process) start() error {
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	setDeathSignal(p.cmd.SysProcAttr)
	p.foreground = p.BeforeStop == nil && !p.terminal.isShared()
	if p.foreground && p.terminal.isForeground() {
		p.cmd.SysProcAttr.Foreground, p.cmd.SysProcAttr.Ctty = true, p.terminal.fd
		p.terminal.lent = true
	}
	err := p.cmd.Start()
	if errors.Is(err, syscall.ENOEXEC) { // a script without a #! line; shells run it with sh
		p.cmd = withShell(p.cmd)
		err = p.cmd.Start()
	}
	if err != nil {
		return err
	}
	p.group = p.cmd.Process.Pid
	p.extendGuard()
	if p.terminal != nil {
		p.inspect = time.After(inspectInterval)
	}
	return nil
}

func withShell(cmd *exec.Cmd) *exec.Cmd {
	return &exec.Cmd{
		Path: "/bin/sh", Args: append([]string{"/bin/sh", cmd.Path}, cmd.Args[1:]...),
		Env: cmd.Env, Dir: cmd.Dir, Stdin: cmd.Stdin, Stdout: cmd.Stdout, Stderr: cmd.Stderr, ExtraFiles: cmd.ExtraFiles,
		SysProcAttr: cmd.SysProcAttr,
	}
}

// wait blocks until the child process has ended. If the child's descendants are being stopped too,
// it also waits for them.
func (p *process) wait(ctx context.Context) {
	canceled := ctx.Done()
	for {
		select {
		case <-p.children:
			p.forwardPending(ctx)
			wasRunning := !p.ended
			p.collect(ctx)
			if wasRunning && p.ended && p.finished(ctx) {
				return
			}
		case code := <-p.innerEnds:
			p.setInnerEnded(ctx, code)
			if code != 0 && !p.ended {
				// The inner command terminates its processes and exits. It would take a SIGTERM
				// for a requested stop, and not record the crash.
				canceled = nil
			}
		case <-p.poll:
			if p.finished(ctx) {
				return
			}
		case s := <-p.signals:
			p.forward(ctx, s.(syscall.Signal))
		case s := <-p.Signals:
			p.signalProgram(s.(syscall.Signal))
		case <-p.resume:
			p.continueProgram(ctx)
		case <-p.inspect:
			p.inspectGroup(ctx)
		case <-p.extend:
			p.extendGuard()
		case <-canceled:
			canceled = nil
			if !p.helpersMayFinish(ctx) { // otherwise a later poll terminates them
				p.cancel()
			}
		case <-p.kill:
			p.killed = p.killed || !p.allEnded()
			p.signalAll(syscall.SIGKILL)
			p.kill = time.After(maxPoll) // again, for processes that started in between
		}
	}
}

// forwardPending forwards the received signals. Call it before handling the end of the program:
// their sender may have signaled the program too, and caused its exit.
func (p *process) forwardPending(ctx context.Context) {
	for len(p.signals) > 0 {
		p.forward(ctx, (<-p.signals).(syscall.Signal))
	}
}

// collect checks whether the child process has exited or was suspended, and handles both cases. It
// also reaps other children that have exited. It does not block.
func (p *process) collect(ctx context.Context) {
	for {
		target := p.group
		if command.Load() != nil {
			target = -1
		} else if p.ended {
			target = -p.group // as PID 1, this process must also reap the orphans in the program's group
		}
		pid, status, err := pollChild(target, syscall.WUNTRACED)
		switch {
		case errors.Is(err, syscall.EINTR):
		case pid <= 0:
			return
		case status.Stopped():
			if pid == p.group || p.ended && p.inGroup(pid) {
				p.suspend(ctx, status.StopSignal())
			}
		case pid == p.group && !p.ended:
			p.setEnded(status)
		}
	}
}

// reapBetweenPrograms starts a goroutine that reaps orphaned child processes between calls of
// [Run]. The goroutine never ends.
var reapBetweenPrograms = sync.OnceFunc(func() {
	children := make(chan os.Signal, 1)
	signal.Notify(children, syscall.SIGCHLD)
	go func() {
		for range children {
			running.Lock()
			reapChildren()
			running.Unlock()
		}
	}()
})

// reapChildren reaps all child processes that have ended, and reports whether others remain.
func reapChildren() (remaining bool) {
	for {
		pid, _, err := pollChild(-1, 0)
		if pid <= 0 && !errors.Is(err, syscall.EINTR) {
			return err == nil
		}
	}
}

func (p *process) setEnded(status syscall.WaitStatus) {
	p.ended, p.endedAt, p.foreground = true, time.Now(), false
	p.notifyExit()
	p.status.Code = status.ExitStatus()
	if status.Signaled() {
		s := status.Signal()
		p.status.Code = 128 + int(s)
		direct := p.terminal.isLent() && !p.sent[s]
		if (s == syscall.SIGINT || s == syscall.SIGQUIT) && (direct || p.sent[s] && p.terminal.isForeground()) {
			p.status.keyboard, p.status.direct = s, direct
		}
	}
	reported := syscall.Signal(p.status.Code - 128) // a shell reports the signal that ended its child in its own exit code
	p.status.KeyPressed = p.terminal.isLent() && (reported == syscall.SIGINT || reported == syscall.SIGQUIT)
	failed := p.status.Code != 0
	hungUp := failed && p.terminal.isClosed()
	if p.sent[reported] || p.status.keyboard != 0 || hungUp {
		p.setStopping()
	}
	endedByTerminal := p.status.KeyPressed || p.status.keyboard != 0 || hungUp && reported == syscall.SIGHUP
	if endedByTerminal {
		p.status.StopRequested = true
	}
	p.terminal.reclaim()
	if p.stopping() {
		p.terminateGroup() // the group may take as long as it needs
	}
}

// stopping reports whether the user has asked the program to end.
func (p *process) stopping() bool { return !p.stoppingSince.IsZero() }

func (p *process) setStopping() {
	if p.stopping() {
		return
	}
	if p.OnStopping != nil {
		p.OnStopping()
	}
	p.stoppingSince = time.Now()
}

// lastSignal is the highest number of a standard signal.
const lastSignal = 31

// finished is called after the program has ended, and reports whether Run can return. If Run must
// still wait for descendants, finished schedules the next check.
func (p *process) finished(ctx context.Context) bool {
	p.collect(ctx)
	signaled := p.status.Code > 128 && p.status.Code <= 128+lastSignal
	endIsExplained := p.stopping() || ctx.Err() != nil || p.kill != nil
	awaitsSignal := signaled && !endIsExplained && time.Since(p.endedAt) < signalWait
	if !awaitsSignal {
		p.notifyResult(p.status)
	}
	failed := p.status.Code != 0 && !p.stopping() && !p.status.StopRequested && !awaitsSignal
	canceled := ctx.Err() != nil && !awaitsSignal // OnResult must come first, and can cancel ctx
	mustTerminate := canceled || failed && p.Supervised
	awaitsHelpers := mustTerminate && p.helpersMayFinish(ctx)
	if mustTerminate && !awaitsHelpers {
		p.cancel()
	}
	if p.sparesOthers && p.groupEnded() {
		p.terminateOthers()
	}
	wholeGroup := p.WholeGroup || p.Supervised && outerCommandRuns()
	awaitsGroup := (wholeGroup || p.stopping()) && p.kill == nil && !p.groupEnded()
	endedByItself := !p.status.StopRequested && !awaitsSignal
	mayLeaveProcesses := p.status.Code != 0 || awaitsGroup // otherwise this process exits, and leaves nothing to stop
	if endedByItself && mayLeaveProcesses {
		p.announceEnd()
	}
	if p.kill == nil && !awaitsSignal && !awaitsHelpers && !awaitsGroup {
		endsDescendants := p.stopping() || wholeGroup && signaled
		if !endsDescendants {
			return true // a normal exit
		}
		p.terminate()
	}
	if p.kill != nil && p.allEnded() {
		return true
	}
	lingers := time.Since(p.endedAt) >= remainingTime && time.Since(p.stoppingSince) >= remainingTime
	if p.OnRemaining != nil && p.kill == nil && lingers && !awaitsHelpers {
		p.report(p.OnRemaining)
		p.OnRemaining = nil
	}
	p.poll = time.After(p.delay)
	p.delay = backoff.Next(p.delay, 0, maxPoll)
	return false
}

// helpersMayFinish reports whether a supervised program has just ended by itself, and its
// descendants still have time to do the same. SIGTERM would make a log filter lose the last lines,
// which explain the failure.
func (p *process) helpersMayFinish(ctx context.Context) bool {
	endedByItself := p.ended && p.kill == nil && !p.stopping()
	lockLost := p.Deadline != nil && ctx.Err() != nil
	if !p.Supervised || !endedByItself || lockLost {
		return false
	}
	return time.Since(p.endedAt) < remainingTime && !p.allEnded()
}

// report calls write, a function that prints a message for the user, in another goroutine, because
// the output can block.
func (p *process) report(write func()) {
	p.reports.Go(func() {
		// Catch SIGPIPE, so that a write to a closed pipe cannot kill this process. Run may already
		// have removed its own signal handlers.
		closed := make(chan os.Signal, 1)
		signal.Notify(closed, syscall.SIGPIPE)
		defer signal.Stop(closed)
		write()
	})
}

// cancel ends the program although the user has not asked for that. The process group goes first,
// so that a supervisor can stop its own children in order. A deadline leaves no time for this.
func (p *process) cancel() {
	if p.Deadline == nil {
		p.beginTermination()
		return
	}
	p.announceTermination()
	p.terminate()
}

// terminate sends SIGTERM to the program and all its descendants, and later SIGKILL.
func (p *process) terminate() {
	p.beginTermination()
	p.terminateOthers()
}

// beginTermination sends SIGTERM to the process group, and starts the timer after which all
// descendants receive SIGKILL. Further calls have no effect.
func (p *process) beginTermination() {
	if p.kill != nil {
		return
	}
	grace := p.Grace
	if p.Deadline != nil {
		grace = min(grace, time.Until(p.Deadline()))
	}
	p.kill = time.After(grace)
	programEnded := p.ended || p.innerEnded
	p.status.RemainingStopped = programEnded && !p.allEnded()
	if grace <= 0 {
		p.signalAll(syscall.SIGKILL)
		return
	}
	p.known = p.startTimes() // before the signal: after a parent has ended, its children may not be found
	p.sparesOthers = true
	p.terminateGroup()
}

// terminateOthers sends SIGTERM to the descendants that beginTermination has spared, but only once.
func (p *process) terminateOthers() {
	if !p.sparesOthers {
		return
	}
	p.sparesOthers = false
	others := p.others()
	if !outerCommandTerminates() {
		signalEach(asGroups(others), syscall.SIGTERM)
	}
	signalEach(others, syscall.SIGCONT)
}

// terminateGroup sends SIGTERM to the process group, but only once: many programs abort their
// shutdown at a second signal.
func (p *process) terminateGroup() {
	if !p.sent[syscall.SIGTERM] {
		p.sendToGroup(syscall.SIGTERM)
	}
	p.signalGroup(syscall.SIGCONT) // a suspended process does not receive SIGTERM
}

// extendGuard sends the current deadline to the guard, and schedules the next update well before
// that deadline. The guard is a helper process. It kills the child process at the deadline, in case
// the parent process cannot.
func (p *process) extendGuard() {
	if p.guard == nil {
		return
	}
	deadline := time.Now().Add(unlimitedTime)
	if p.Deadline != nil {
		deadline = p.Deadline()
	}
	p.guard.send(p.group, deadline)
	p.extend = time.After(max(time.Until(deadline)/4, 10*time.Millisecond))
}
