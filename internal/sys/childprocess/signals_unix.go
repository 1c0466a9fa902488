//go:build unix

package childprocess

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"
)

var (
	// endSignals are the signals that end a Go program by default. Run catches them, so that this
	// process does not die before its child. It forwards all of them except SIGPIPE.
	endSignals = []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGPIPE}
	// quietSignals have no effect on a Go program by default.
	quietSignals = append(systemSignals(), syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM, syscall.SIGWINCH, syscall.SIGCONT)
	// suspendSignals suspend a process by default.
	suspendSignals = []os.Signal{syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU}
)

// prepareSignals speeds up Run by installing some signal handlers permanently. Installing or
// removing a handler costs two OS thread switches.
var prepareSignals = sync.OnceFunc(func() {
	// Go ignores these signals by default, so a permanent handler does no harm.
	signal.Notify(make(chan os.Signal, 1), append(slices.Clone(quietSignals), syscall.SIGCHLD)...)
})

func (p *process) catchSignals() {
	prepareSignals()
	signal.Notify(p.signals, slices.DeleteFunc(slices.Concat(endSignals, quietSignals), signal.Ignored)...)
	signal.Notify(p.children, syscall.SIGCHLD)
	catchSuspension(p.signals)
}

func (p *process) releaseSignals() {
	releaseSuspension()
	signal.Stop(p.signals)
	signal.Stop(p.children)
}

// repeatedSignal is the interval within which two SIGTERMs count as one. Under timeout(1), a
// process gets the signal twice: once directly, and once through its process group.
const repeatedSignal = 50 * time.Millisecond

// forward passes a received signal on to the child process. SIGTERM and terminal signals such as
// SIGINT go to its whole process group.
func (p *process) forward(ctx context.Context, s syscall.Signal) {
	switch s {
	case syscall.SIGPIPE:
	case syscall.SIGCONT:
		p.terminal.checkLent(p.group)
		p.continueProgram(ctx)
	case syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU:
		p.forwardSuspension(s)
	case syscall.SIGWINCH:
		p.signalGroup(s)
	case syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT:
		if s == syscall.SIGTERM && time.Since(p.finishingSince) < repeatedSignal {
			return
		}
		p.status.StopRequested = true
		if p.BeforeStop != nil {
			p.BeforeStop()
		}
		if p.Finish != nil && s != syscall.SIGQUIT {
			p.finishingSince = time.Now()
			p.report(p.Finish)
			p.Finish = nil
			return
		}
		p.forwardEnd(s)
	default:
		endsRemaining := p.ended && !p.Supervised // a reload must not end the group of a leader
		if s == syscall.SIGHUP && (endsRemaining || p.terminal.isClosed()) {
			p.forwardEnd(s)
			return
		}
		if s == syscall.SIGHUP {
			p.status.StopForwarded = true
		}
		p.sent[s] = true
		// Signal only the child. A server may handle SIGHUP or SIGUSR1, while the same signal would
		// kill its worker processes.
		p.signalProgram(s)
	}
}

// forwardEnd sends s, a terminating signal such as SIGINT or SIGTERM, to the program's process
// group.
func (p *process) forwardEnd(s syscall.Signal) {
	if !p.ended || !p.groupEnded() {
		p.status.StopForwarded = true
	}
	if p.ended {
		p.endRemaining()
		return
	}
	// The first request to stop must not reach a restarting program as a second signal, which would
	// abort its shutdown.
	if s == syscall.SIGTERM && p.sparesOthers && !p.stopping() {
		p.setStopping()
		return
	}
	if s != syscall.SIGHUP { // a program may continue without its terminal
		p.setStopping()
	}
	p.sendToGroup(s)
	if p.halted {
		p.halted = false
		p.signalGroup(syscall.SIGCONT) // a suspended process does not receive the signal
	}
}

// sendToGroup sends s to the process group, unless an outer command does so.
func (p *process) sendToGroup(s syscall.Signal) {
	p.sent[s] = true
	if s != syscall.SIGTERM || !outerCommandTerminates() {
		p.signalGroup(s)
	}
}

// endRemaining stops the child's remaining descendants after a signal such as SIGINT.
func (p *process) endRemaining() {
	p.setStopping()
	if p.sparesOthers { // Grace already limits the time
		return
	}
	// Do not escalate to SIGKILL if a signal is repeated quickly. It may be a duplicate: timeout(1)
	// sends each signal twice.
	if time.Since(p.stoppingSince) < remainingTime {
		p.terminateGroup() // background processes of a shell script ignore SIGINT
	} else {
		p.terminate()
	}
}

// forwardSuspension handles a suspend signal, such as the one from Ctrl-Z. The child process must
// be suspended first, because this process cannot send signals once it is suspended itself.
func (p *process) forwardSuspension(s syscall.Signal) {
	switch {
	case s != syscall.SIGTSTP && p.terminal.isLent():
		// Take the terminal back from the child process. Another process in the same shell job
		// needs it, for example a pager.
		p.foreground = false
		p.terminal.reclaim()
		_ = syscall.Kill(0, syscall.SIGCONT)
	case s != syscall.SIGTSTP && p.terminal.isForeground(): // the job already has the terminal, so nothing needs to be suspended
	case p.kill != nil:
	default:
		p.signalGroup(s)
		p.suspending = true
		if p.ended || p.halted {
			p.suspendSelf(s)
		}
	}
}

// suspend is called when a signal has suspended the child process, for example after Ctrl-Z. It
// suspends this process too, so that the shell regains control of the terminal.
func (p *process) suspend(ctx context.Context, by syscall.Signal) {
	p.halted = true
	needsTerminal := by == syscall.SIGTTIN || by == syscall.SIGTTOU
	switch {
	case p.kill != nil:
	case p.suspending:
		p.suspendSelf(by)
	case p.terminal == nil, by == syscall.SIGSTOP && !p.terminal.isLent():
		// The child process was not suspended through the terminal, so this process keeps running.
		// Whoever has suspended the child is responsible for resuming it.
	case needsTerminal && p.terminal.isForeground():
		p.foreground = true
		p.continueProgram(ctx)
	default:
		p.foreground = p.foreground || needsTerminal
		p.suspendSelf(by)
	}
}

// inspectGroup gives the terminal to the child's process group if a process in that group is
// waiting for it.
func (p *process) inspectGroup(ctx context.Context) {
	if !p.foreground && !p.halted && p.terminal.isForeground() && p.hidesSuspension() {
		p.suspend(ctx, syscall.SIGTTIN)
	}
	// Keep polling, because the OS does not tell this process when a grandchild is suspended.
	p.inspect = time.After(inspectInterval)
}

// suspendSelf suspends this process after a signal has suspended its child.
func (p *process) suspendSelf(by syscall.Signal) {
	if by == syscall.SIGSTOP {
		by = syscall.SIGTSTP
	}
	if p.Deadline == nil || p.guard != nil { // only the guard can enforce the deadline in the meantime
		p.terminal.reclaim()
		p.extendGuard()
		// Suspend this process. If the child got the signal directly, not from this process, also
		// suspend the rest of our process group, as Ctrl-Z would.
		suspendProcess(by, !p.suspending, p.signals)
	}
	// Resume the suspended child after maxPoll, even if this process receives no SIGCONT. Without a
	// shell that has job control, that signal never comes.
	p.resume = time.After(maxPoll)
}

// continueProgram resumes the child process after this process was suspended. If p.Deadline has
// passed in the meantime, it kills the child instead.
func (p *process) continueProgram(ctx context.Context) {
	p.suspending, p.halted, p.resume = false, false, nil
	if p.Deadline != nil && !time.Now().Before(p.Deadline()) {
		p.signalAll(syscall.SIGKILL)
		return
	}
	if ctx.Err() != nil {
		p.cancel()
	} else if p.foreground && p.terminal.isForeground() {
		p.terminal.lend(p.group)
	}
	p.signalGroup(syscall.SIGCONT)
}

func (p *process) signalProgram(s syscall.Signal) {
	if !p.ended {
		_ = syscall.Kill(p.group, s)
	}
}
