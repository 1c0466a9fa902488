//go:build unix

package childprocess

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

var (
	// endSignals are the signals that end a Go program by default. Run forwards them to the child program, except SIGPIPE. It catches
	// SIGPIPE only so that a write to a closed pipe does not end this process while the child still runs.
	endSignals = []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGPIPE}
	// quietSignals have no effect on a Go program by default.
	quietSignals = []os.Signal{syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM, syscall.SIGWINCH, syscall.SIGCONT}
	// suspendSignals suspend a process by default.
	suspendSignals = []os.Signal{syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU}
)

// prepareSignals permanently installs handlers for the signals that Run handles and that Go
// ignores by default. Run then does not need to install and remove these handlers. Each such change
// would cost two thread switches in the Go runtime.
func prepareSignals() {
	signal.Notify(make(chan os.Signal, 1), append(slices.Clone(quietSignals), syscall.SIGCHLD)...)
}

func (p *process) catchSignals() {
	signal.Notify(p.signals, slices.DeleteFunc(slices.Concat(endSignals, quietSignals), signal.Ignored)...)
	signal.Notify(p.children, syscall.SIGCHLD)
	catchSuspension(p.signals)
	if i := command.Load(); i != nil && p.Reloads {
		signal.Stop(i.optional)
	}
}

func (p *process) releaseSignals() {
	if i := command.Load(); i != nil && p.Reloads {
		i.notifyOptional()
	}
	releaseSuspension()
	signal.Stop(p.signals)
	signal.Stop(p.children)
}

// repeatedSignal is the time in which two SIGTERMs count as one: timeout(1) signals both its child and its process group.
const repeatedSignal = 50 * time.Millisecond

// forward handles a signal that this process has received. The whole process group receives the signals
// that a terminal sends, and SIGTERM. Only the program receives the others: a server can handle
// SIGHUP or SIGUSR1, but the signal would end its workers.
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
		if s == syscall.SIGHUP && (p.ended || p.terminal.isClosed()) {
			p.forwardEnd(s)
			return
		}
		p.sent[s] = true
		p.signalProgram(s)
	}
}

// forwardEnd sends s, a terminating signal such as SIGINT or SIGTERM, to the program's process group.
func (p *process) forwardEnd(s syscall.Signal) {
	if p.ended {
		p.endRemaining()
		return
	}
	if s != syscall.SIGHUP { // a program may continue without its terminal
		p.setStopping()
	}
	p.sent[s] = true
	p.signalGroup(s)
	if p.halted {
		p.halted = false
		p.signalGroup(syscall.SIGCONT) // a suspended process does not receive the signal
	}
}

// endRemaining handles a stop signal, such as SIGINT, that arrives after the program has ended while other processes of its group still
// run. At the first signal, it sends them SIGTERM; at a later one, it also schedules SIGKILL. A signal within remainingTime of the first
// one is treated as a duplicate, because timeout(1) sends its signal twice.
func (p *process) endRemaining() {
	p.setStopping()
	if time.Since(p.stoppingSince) < remainingTime {
		p.terminateGroup() // background processes of a shell script ignore SIGINT
	} else {
		p.terminate()
	}
}

// forwardSuspension handles a signal that would suspend this process. This process must not be
// suspended before the program, because it could not suspend the program afterwards.
func (p *process) forwardSuspension(s syscall.Signal) {
	switch {
	case s != syscall.SIGTSTP && p.terminal.isLent():
		// Another process of the same shell job, for example a pager, needs the terminal. Take the terminal back from the program.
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

// suspend is called after a signal has suspended the program, for example after Ctrl-Z. It suspends
// this process too, so that the shell regains control of the terminal.
func (p *process) suspend(ctx context.Context, by syscall.Signal) {
	p.halted = true
	needsTerminal := by == syscall.SIGTTIN || by == syscall.SIGTTOU
	switch {
	case p.kill != nil:
	case p.suspending:
		p.suspendSelf(by)
	case p.terminal == nil, by == syscall.SIGSTOP && !p.terminal.isLent():
		// There is no terminal, or someone has sent SIGSTOP to a program that does not control the terminal. Do not suspend this process
		// too: whoever has suspended the program is responsible for resuming it.
	case needsTerminal && p.terminal.isForeground():
		p.foreground = true
		p.continueProgram(ctx)
	default:
		p.foreground = p.foreground || needsTerminal
		p.suspendSelf(by)
	}
}

// inspectGroup gives control of the terminal to the program's process group if one of its processes was suspended for using the terminal.
// This needs polling, because the operating system does not report that suspension if the program itself ignores SIGTTIN, as timeout(1)
// does.
func (p *process) inspectGroup(ctx context.Context) {
	if !p.foreground && !p.halted && p.terminal.isForeground() && p.hidesSuspension() {
		p.suspend(ctx, syscall.SIGTTIN)
	}
	p.inspect = time.After(inspectInterval)
}

// suspendSelf suspends this process. If the suspending signal has reached only the program, suspendSelf also suspends the other processes
// of the shell job, as Ctrl-Z would.
func (p *process) suspendSelf(by syscall.Signal) {
	if by == syscall.SIGSTOP {
		by = syscall.SIGTSTP
	}
	if p.Deadline == nil || p.guard != nil { // only the guard can enforce the deadline in the meantime
		p.terminal.reclaim()
		p.extendGuard()
		suspendProcess(by, !p.suspending, p.signals)
	}
	// Resume the program after a short delay even without SIGCONT. This is necessary if there is no shell with job control: the operating
	// system then does not suspend this process, and so nobody sends SIGCONT to it.
	p.resume = time.After(maxPoll)
}

// continueProgram continues the program after this process was suspended. If the deadline has passed in
// the meantime, continueProgram kills the program instead.
func (p *process) continueProgram(ctx context.Context) {
	p.suspending, p.halted, p.resume = false, false, nil
	if p.Deadline != nil && !time.Now().Before(p.Deadline()) {
		p.signalAll(syscall.SIGKILL)
		return
	}
	if ctx.Err() != nil {
		p.terminate()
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
