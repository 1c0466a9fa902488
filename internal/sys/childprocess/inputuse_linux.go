package childprocess

import (
	"os"
	"os/signal"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// pipeMonitor distinguishes a pipe in use from the idle pipe that a process manager gives to a
// server. A pipe has no offset, so it counts as used if its number of unread bytes has changed, or
// if its writer has done anything. With O_ASYNC, SIGIO reports the latter; see pipe(7).
//
// Only one process can receive that signal. It clears O_ASYNC at the first one, which informs the
// monitors of nested commands, because they share the flags of the pipe.
type pipeMonitor struct {
	fd       uintptr
	unread   int
	receiver int // the process that receives SIGIO; 0 if the pipe cannot be observed

	written   atomic.Bool
	closed    chan struct{}
	receiving sync.WaitGroup
}

// monitorPipe returns nil for a socket that carries no data, such as a listener.
func monitorPipe(f *os.File) *pipeMonitor {
	m := &pipeMonitor{fd: f.Fd(), closed: make(chan struct{})}
	var err error
	if m.unread, err = m.countUnread(); err != nil {
		return nil
	}
	if m.currentReceiver() == 0 {
		m.receive()
	}
	m.receiver = m.currentReceiver()
	m.unread, _ = m.countUnread() // again, for data that have arrived without a signal
	return m
}

// receive makes this process the receiver of SIGIO. After an error, the pipe has no receiver.
func (m *pipeMonitor) receive() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, unix.SIGIO)
	_, _ = unix.FcntlInt(m.fd, unix.F_SETOWN, os.Getpid())
	_, _ = unix.FcntlInt(m.fd, unix.F_SETFL, m.flags()|unix.O_ASYNC)
	m.receiving.Go(func() {
		defer signal.Stop(signals)
		select {
		case <-signals:
			m.written.Store(true)
		case <-m.closed:
		}
		_, _ = unix.FcntlInt(m.fd, unix.F_SETFL, m.flags()&^unix.O_ASYNC)
	})
}

func (m *pipeMonitor) flags() int {
	flags, _ := unix.FcntlInt(m.fd, unix.F_GETFL, 0) // cannot fail for an open file
	return flags
}

func (m *pipeMonitor) countUnread() (int, error) { return unix.IoctlGetInt(int(m.fd), unix.TIOCINQ) }

// currentReceiver returns the running process that receives SIGIO for the pipe, or 0.
func (m *pipeMonitor) currentReceiver() int {
	if m.flags()&unix.O_ASYNC == 0 {
		return 0
	}
	pid, err := unix.FcntlInt(m.fd, unix.F_GETOWN, 0)
	if err != nil || pid <= 0 || unix.Kill(pid, 0) == unix.ESRCH {
		return 0
	}
	return pid
}

func (m *pipeMonitor) used() bool {
	unread, err := m.countUnread()
	observed := err == nil && m.receiver != 0 && m.currentReceiver() == m.receiver
	return !observed || m.written.Load() || unread != m.unread
}

func (m *pipeMonitor) close() {
	close(m.closed)
	m.receiving.Wait()
}
