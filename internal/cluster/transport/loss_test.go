package transport

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// pausingListener pauses the goroutines of the first inbound link after their handshake, as a
// busy machine does. They continue when the test closes the channel resume.
type pausingListener struct {
	net.Listener
	accepted atomic.Int64
	resume   chan struct{}
}

func (l *pausingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil || l.accepted.Add(1) > channels {
		return conn, err
	}
	return pausingConn{conn, l.resume}, nil
}

type pausingConn struct {
	net.Conn
	resume <-chan struct{}
}

// SetDeadline pauses when the transport removes the deadline of the handshake.
func (c pausingConn) SetDeadline(deadline time.Time) error {
	err := c.Conn.SetDeadline(deadline)
	if deadline.IsZero() {
		<-c.resume
	}
	return err
}

// pairWithPausedLink is like pair, but member a does not use its inbound link until the test
// calls resume. The function resume returns when all goroutines are blocked again.
func pairWithPausedLink(t *testing.T, on network) (a, b *node, resume func()) {
	t.Helper()
	listener := &pausingListener{resume: make(chan struct{})}
	a, b = pair(t, on, func(c *Config, _ *testHandler) {
		if c.ID == 1 {
			listener.Listener, c.Listener = c.Listener, listener
		}
	})
	synctest.Wait()
	return a, b, func() {
		close(listener.resume)
		synctest.Wait()
	}
}

// The peer stops before the member starts to read its inbound link. The member reports one loss.
func TestLateInboundLinkIsNotASecondLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, resume := pairWithPausedLink(t, newMemory())
		b.stop()
		a.waitEvent(t, false, 2)
		resume()
		a.noEvent(t)
	})
}

// The member starts to read an inbound link after the peer has restarted. The outbound link to
// the new process remains in use.
func TestLateInboundLinkKeepsNewOutboundLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		a, b, resume := pairWithPausedLink(t, mem)
		b.stop()
		a.waitEvent(t, false, 2)
		a.SetPeer(2, start(t, mem, 2, nil).addr)
		a.waitEvent(t, true, 2)
		resume()
		a.noEvent(t)
	})
}

// The peer restarts while the member has two outbound links because of a renewal. The second
// link fails after the new process has connected. The member reports one loss.
func TestRestartDuringRenewalIsOneLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		resume := make(chan struct{})
		a, b := pair(t, mem, func(_ *Config, r *testHandler) {
			r.receive = func(uint64, Channel, []byte) { <-resume }
		})
		old := (*a.peers.Load())[2].link.Load()
		startBlockedRenewal(a)
		mem.disconnect()
		close(resume)
		b.stop()
		mem.reconnect()

		b = start(t, mem, 2, nil)
		b.SetPeer(1, a.addr)
		a.waitEvent(t, false, 2)
		synctest.Wait()
		old.conns[Control].Close()
		synctest.Wait()
		a.noEvent(t)

		a.SetPeer(2, b.addr)
		a.waitEvent(t, true, 2)
	})
}

// logHook is a log handler that calls a function with each message.
type logHook struct {
	slog.Handler
	call func(message string)
}

func (logHook) Enabled(context.Context, slog.Level) bool { return true }

func (h logHook) Handle(_ context.Context, r slog.Record) error {
	h.call(r.Message)
	return nil
}

// The peer stops after the handshake of a renewal, and the member reports the loss before it uses
// the new link. The member does not report the stopped peer as connected.
func TestRenewalDoesNotReportStoppedPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var paused atomic.Bool
		resume := make(chan struct{})
		a, b := pair(t, newMemory(), func(c *Config, _ *testHandler) {
			c.Logger = slog.New(logHook{slog.DiscardHandler, func(message string) {
				if paused.Load() && message == "peer connected" {
					<-resume
				}
			}})
		})
		paused.Store(true)
		a.Renew()
		<-time.After(drainTimeout)
		b.stop()
		a.waitEvent(t, false, 2)
		close(resume)
		synctest.Wait()
		a.noEvent(t)
	})
}

// The link from b to a is lost during a renewal. The new link to b works, so member a reports
// that b is connected.
func TestLossInOneDirectionDuringRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		a, b := pair(t, newMemory(), func(_ *Config, r *testHandler) {
			r.receive = func(uint64, Channel, []byte) { <-resume }
		})
		startBlockedRenewal(a)
		b.SetPeer(1) // prevents that b reconnects
		(*b.peers.Load())[1].link.Load().conns[Append].Close()
		a.waitEvent(t, false, 2)
		close(resume)
		a.waitEvent(t, true, 2)
	})
}

// startBlockedRenewal starts a renewal that waits until member 2 has handled a message.
func startBlockedRenewal(a *node) {
	a.Send(2, Append, []byte("message"))
	<-time.After(time.Millisecond) // the pings of the renewal need a later time than the first ping
	a.Renew()
	synctest.Wait()
}

// A member that cannot connect to a peer reports each loss of an inbound link from this peer.
func TestLossWithoutOutboundLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		a := start(t, mem, 1, nil)
		a.SetPeer(2)
		for range 3 {
			b := start(t, mem, 2, nil)
			b.SetPeer(1, a.addr)
			b.waitEvent(t, true, 1)
			synctest.Wait()
			b.stop()
			a.waitEvent(t, false, 2)
			synctest.Wait()
			a.noEvent(t)
		}
	})
}
