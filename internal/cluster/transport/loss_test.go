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

// wrappingListener calls wrap for the first three accepted connections, which are one inbound link.
type wrappingListener struct {
	net.Listener
	accepted atomic.Int64
	wrap     func(net.Conn) net.Conn
}

func (l *wrappingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil || l.accepted.Add(1) > channels {
		return conn, err
	}
	return l.wrap(conn), nil
}

// pairWithWrappedLink starts two connected members, a and b. Member a reads the first link from b
// through the connections that wrap returns.
func pairWithWrappedLink(t *testing.T, on network, wrap func(net.Conn) net.Conn) (a, b *node) {
	t.Helper()
	a, b = pair(t, on, func(c *Config, _ *testHandler) {
		if c.ID == 1 {
			c.Listener = &wrappingListener{Listener: c.Listener, wrap: wrap}
		}
	})
	synctest.Wait()
	return a, b
}

// pausingConn simulates a busy machine. The connection completes its handshake, but the member does
// not read from it until the channel resume is closed.
type pausingConn struct {
	net.Conn
	resume <-chan struct{}
}

// SetDeadline with a zero time is the last step of the handshake. This call blocks until the
// channel resume is closed.
func (c pausingConn) SetDeadline(deadline time.Time) error {
	err := c.Conn.SetDeadline(deadline)
	if deadline.IsZero() {
		<-c.resume
	}
	return err
}

// pairWithPausedLink starts two connected members, a and b. Member a does not read the connections
// from b until the test calls resume. The function resume waits until both members are idle.
func pairWithPausedLink(t *testing.T, on network) (a, b *node, resume func()) {
	t.Helper()
	resumed := make(chan struct{})
	a, b = pairWithWrappedLink(t, on, func(conn net.Conn) net.Conn { return pausingConn{conn, resumed} })
	return a, b, func() {
		close(resumed)
		synctest.Wait()
	}
}

// Member b stops, and member a calls PeerDown. Member a then starts to read the closed connections
// from b. It must not call PeerDown again.
func TestLateInboundLinkIsNotASecondLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, resume := pairWithPausedLink(t, newMemory())
		b.stop()
		a.waitEvent(t, false, 2)
		resume()
		a.noEvent(t)
	})
}

// Member b restarts, and member a connects to the new process. Member a then starts to read the
// connections from the old process. It must not close its connections to the new process.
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

// Member b restarts while member a replaces its connections to b. The new connections fail first,
// and the old connections fail later. Member a must call PeerDown only once.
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

// logHook is a slog.Handler that passes the text of each log message to the function call. A test
// can block in this function to pause the goroutine that logs.
type logHook struct {
	slog.Handler
	call func(message string)
}

func (logHook) Enabled(context.Context, slog.Level) bool { return true }

func (h logHook) Handle(_ context.Context, r slog.Record) error {
	h.call(r.Message)
	return nil
}

// Member a has opened new connections to member b, but does not use them yet. Then b stops, and a
// calls PeerDown. When a starts to use the new connections, it must not call PeerUp.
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
		time.Sleep(a.closeTimeout())
		b.stop()
		a.waitEvent(t, false, 2)
		close(resume)
		synctest.Wait()
		a.noEvent(t)
	})
}

// While member a replaces its connections to member b, the connections in the other direction fail.
// Member a calls PeerDown. It must then call PeerUp, because b responds on the new connections.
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

// startBlockedRenewal sends a message to member 2 and calls Renew. The test must block the handler
// of member 2, so that the renewal waits for the delivery of this message.
func startBlockedRenewal(a *node) {
	a.Send(2, Append, []byte("message"))
	time.Sleep(time.Millisecond) // the pings of the renewal need a later time than the first ping
	a.Renew()
	synctest.Wait()
}

// Member a has no address of member b, so only b can open connections. Member a must call PeerDown
// each time that b stops.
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

// abandonLink simulates a failed attempt of member b to connect to member a. Member b opens the
// given number of connections, completes their handshakes, and closes them without sending any
// message.
func abandonLink(t *testing.T, a, b *node, connections uint8) {
	t.Helper()
	h := b.hello(a.cfg.ID)
	h.link = b.lastLink.Add(1)
	var conns []net.Conn
	for h.purpose = range connections {
		conn, _, err := b.dial(t.Context(), a.addr, h)
		if err != nil {
			t.Fatal(err)
		}
		conns = append(conns, conn)
	}
	for _, conn := range conns {
		conn.Close()
	}
	synctest.Wait()
}

// Member b tries to connect to member a and fails. No message was lost, so member a must not call
// PeerDown.
func TestFailedAttemptOfPeerIsNotALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		a, b := start(t, mem, 1, nil), start(t, mem, 2, nil)
		a.SetPeer(2, b.addr)
		a.waitEvent(t, true, 2)
		for connections := range uint8(channels) {
			abandonLink(t, a, b, connections+1)
			a.noEvent(t)
		}
	})
}

// Member b has a working link to member a, and fails to open a second one. Member a closes the
// working link when the second link begins, so member a must call PeerDown.
func TestFailedReplacementOfLinkIsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		a, b := start(t, mem, 1, nil), start(t, mem, 2, nil)
		a.SetPeer(2)
		b.SetPeer(1, a.addr)
		b.waitEvent(t, true, 1)
		b.SetPeer(1) // prevents that b reconnects
		synctest.Wait()
		abandonLink(t, a, b, 1)
		a.waitEvent(t, false, 2)
		a.noEvent(t)
	})
}

// lateErrorConn returns the error of a read only after the test has closed the channel resume.
type lateErrorConn struct {
	net.Conn
	resume <-chan struct{}
}

func (c lateErrorConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		<-c.resume
	}
	return n, err
}

// Member a removes member b and adds it again. Only then do the reads on the old connections from b
// fail. Member a has closed these connections itself, so it must not call PeerDown.
func TestLinkOfRemovedPeerIsNotALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		a, b := pairWithWrappedLink(t, newMemory(), func(conn net.Conn) net.Conn { return lateErrorConn{conn, resume} })
		b.SetPeer(1) // prevents that b reconnects
		a.RemovePeer(2)
		a.SetPeer(2, b.addr)
		a.waitEvent(t, true, 2)
		close(resume)
		synctest.Wait()
		a.noEvent(t)
	})
}
