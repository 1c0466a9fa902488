package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// startTimeout is the maximum time for the start or the end of a process. It is long because the
// machine may be busy.
const startTimeout = 2 * time.Minute

// Process is a running program. It records the program's output.
type Process struct {
	Cmd   *exec.Cmd
	Ended chan struct{} // closed after the process has ended and Cmd.ProcessState is set

	awaited atomic.Bool // the caller has killed the process or has received its result

	mu     sync.Mutex
	output bytes.Buffer
	log    io.WriteCloser // nil: output is only in memory
}

// Start starts cmd. It records the standard output and the standard error, unless cmd has its own
// writer for them. If logFile is not empty, it also appends the recorded output to this file. On
// Linux, the process ends when the calling program ends.
func Start(cmd *exec.Cmd, logFile string) (*Process, error) {
	p := &Process{Cmd: cmd, Ended: make(chan struct{})}
	if logFile != "" {
		log, err := os.OpenFile(logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return nil, err
		}
		p.log = log
	}
	if cmd.Stdout == nil {
		cmd.Stdout = p
	}
	if cmd.Stderr == nil {
		cmd.Stderr = p
	}
	endWithParent(cmd)
	if err := cmd.Start(); err != nil {
		p.closeLog()
		return nil, err
	}
	go func() {
		_ = cmd.Wait() // the result is in cmd.ProcessState
		p.closeLog()
		close(p.Ended)
	}()
	return p, nil
}

func (p *Process) closeLog() {
	if p.log != nil {
		_ = p.log.Close() // the log is only for analysis
	}
}

// Write records output of the process.
func (p *Process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.log != nil {
		_, _ = p.log.Write(b) // the log is only for analysis
	}
	return p.output.Write(b)
}

// Output returns all output so far.
func (p *Process) Output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.output.String()
}

// WaitFor waits until the output matches a pattern, and returns the first submatch. It
// returns an error if the process ends first, or after two minutes.
func (p *Process) WaitFor(pattern *regexp.Regexp) (string, error) {
	timeout := time.After(startTimeout)
	for ended := false; ; {
		if match := pattern.FindStringSubmatch(p.Output()); match != nil {
			return match[len(match)-1], nil
		}
		if ended {
			return "", fmt.Errorf("the process ended before its output matched %v:\n%s", pattern, p.Output())
		}
		select {
		case <-p.Ended:
			ended = true // the last output may match
		case <-timeout:
			return "", fmt.Errorf("no output matched %v within %v:\n%s", pattern, startTimeout, p.Output())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// HasEnded reports whether the process has ended.
func (p *Process) HasEnded() bool {
	select {
	case <-p.Ended:
		return true
	default:
		return false
	}
}

// Kill sends SIGKILL and waits until the process has ended. It does nothing if p is nil.
func (p *Process) Kill() {
	if p != nil {
		p.awaited.Store(true)
		_ = p.Cmd.Process.Kill() // it may have ended
		<-p.Ended
	}
}

// Terminate sends SIGTERM and then calls Wait. It is an error if the process has already ended.
func (p *Process) Terminate() error { return p.Stop(syscall.SIGTERM) }

// Stop is like Terminate with another signal.
func (p *Process) Stop(signal os.Signal) error {
	p.awaited.Store(true)
	if err := p.Cmd.Process.Signal(signal); err != nil {
		return err
	}
	return p.Wait()
}

// Wait waits until the process has ended. It returns an [exec.ExitError] if the exit code is not 0.
// After two minutes it kills the process and returns another error.
func (p *Process) Wait() error {
	p.awaited.Store(true)
	select {
	case <-p.Ended:
	case <-time.After(startTimeout):
		p.Kill()
		return fmt.Errorf("the process did not end within %v", startTimeout)
	}
	if !p.Cmd.ProcessState.Success() {
		return &exec.ExitError{ProcessState: p.Cmd.ProcessState}
	}
	return nil
}

// Pause waits for a duration. It returns an error if ctx ends first.
func Pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// Retry calls try until it succeeds. Each call has a timeout of ten seconds. When the
// timeout for all calls together has passed, Retry returns the last error.
func Retry(ctx context.Context, timeout time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		attempt, cancelAttempt := context.WithTimeout(ctx, 10*time.Second)
		err := try(attempt)
		cancelAttempt()
		if err == nil {
			return nil
		}
		if Pause(ctx, 20*time.Millisecond) != nil {
			return fmt.Errorf("not within %v: %w", timeout, err)
		}
	}
}
