//go:build unix

package childprocess

import (
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// terminal is the controlling terminal of this process. A nil *terminal means that there is none.
// All methods except lend work on a nil receiver.
type terminal struct {
	fd      int
	own     int              // the process group of this process
	lent    bool             // whether the program is in the foreground instead of this process
	signals chan<- os.Signal // receives SIGTTOU
}

func openTerminal(signals chan<- os.Signal) *terminal {
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	return &terminal{fd: fd, own: unix.Getpgrp(), signals: signals}
}

func (t *terminal) close() {
	if t != nil {
		t.reclaim()
		_ = unix.Close(t.fd)
	}
}

// foregroundGroup returns the foreground process group of the terminal fd. It fails if fd is not
// the controlling terminal, or if the terminal was closed.
func foregroundGroup(fd int) (int, error) { return unix.IoctlGetInt(fd, unix.TIOCGPGRP) }

func (t *terminal) isForeground() bool {
	if t == nil {
		return false
	}
	group, err := foregroundGroup(t.fd)
	return err == nil && group == t.own
}

func (t *terminal) isClosed() bool {
	if t == nil {
		return false
	}
	_, err := foregroundGroup(t.fd)
	return err != nil
}

// isShared reports whether other processes of the same shell job may use the terminal while the
// child runs.
func (t *terminal) isShared() bool {
	if t == nil {
		return false
	}
	// In a pipeline, another command such as a pager may need the terminal.
	for _, fd := range []int{1, 2} {
		var stat unix.Stat_t
		if unix.Fstat(fd, &stat) == nil && (stat.Mode&unix.S_IFMT == unix.S_IFIFO || stat.Mode&unix.S_IFMT == unix.S_IFSOCK) {
			return true
		}
	}
	// Check whether standard input is the terminal. If it is not, this process may be running in
	// the background of a script that still uses the terminal.
	_, err := foregroundGroup(0)
	return err != nil
}

func (t *terminal) isLent() bool { return t != nil && t.lent }

// checkLent checks whether the terminal is still lent to the child, that is, whether the child is
// still in the foreground, and updates t.lent. The shell can take the terminal back at any time,
// for example after SIGSTOP.
func (t *terminal) checkLent(group int) {
	if !t.isLent() {
		return
	}
	current, err := foregroundGroup(t.fd)
	if err != nil || current == group {
		return
	}
	shell, _ := unix.Getpgid(os.Getppid())
	session, _ := unix.Getsid(0)
	t.lent = current != t.own && current != shell && current != session
}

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

// setForeground makes the given process group the terminal's foreground group. It ignores errors:
// if the terminal was closed, the group's processes receive SIGHUP anyway.
func (t *terminal) setForeground(group int) {
	signal.Ignore(syscall.SIGTTOU) // otherwise the call fails in a background process
	defer signal.Notify(t.signals, syscall.SIGTTOU)
	_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group)
}
