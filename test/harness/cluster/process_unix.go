//go:build unix

package cluster

import "syscall"

// Pause suspends the process with SIGSTOP. Its connections stay open.
func (p *Process) Pause() error { return p.Cmd.Process.Signal(syscall.SIGSTOP) }

// Resume lets a paused process continue.
func (p *Process) Resume() error { return p.Cmd.Process.Signal(syscall.SIGCONT) }
