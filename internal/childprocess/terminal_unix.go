//go:build unix

package childprocess

import (
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// terminal is the controlling terminal of this process. All methods accept nil, which means that there
// is no controlling terminal.
type terminal struct {
	fd   int
	own  int  // the process group of this process
	lent bool // whether the program is in the foreground instead of this process
}

func openTerminal() *terminal {
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	return &terminal{fd: fd, own: unix.Getpgrp()}
}

func (t *terminal) close() {
	if t != nil {
		_ = unix.Close(t.fd)
	}
}

func (t *terminal) isForeground() bool {
	if t == nil {
		return false
	}
	group, err := unix.IoctlGetInt(t.fd, unix.TIOCGPGRP)
	return err == nil && group == t.own
}

// hasShell reports whether a shell with job control started this process. Without such a shell, for
// example in a container, nothing would resume this process after Ctrl-Z.
func (t *terminal) hasShell() bool {
	session, err := unix.Getsid(0)
	return err == nil && session != t.own
}

func (t *terminal) isLent() bool { return t != nil && t.lent }

func (t *terminal) lend(group int) {
	t.setForeground(group)
	t.lent = true
}

func (t *terminal) reclaim() {
	if t.isLent() {
		t.setForeground(t.own)
		t.lent = false
	}
}

// setForeground ignores errors: if the terminal was closed, the processes receive SIGHUP anyway.
func (t *terminal) setForeground(group int) {
	if !signal.Ignored(syscall.SIGTTOU) { // the default action stops a background process
		signal.Ignore(syscall.SIGTTOU)
		defer signal.Reset(syscall.SIGTTOU)
	}
	_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group)
}
