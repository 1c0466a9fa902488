package client

import (
	"context"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"

	"github.com/concord-kv/concord/internal/keys/retry"
)

var errNoSocket = &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded}

// dialAttempt is one attempt to connect, with its handshakes of TCP, TLS and HTTP/2.
type dialAttempt struct {
	endpoint  *endpoint
	began     time.Time
	hasSocket atomic.Bool // the handshake of TCP is complete
	hasFailed atomic.Bool
}

// beginAttempt waits until the client may connect to e.
func (e *endpoint) beginAttempt(ctx context.Context) (*dialAttempt, error) {
	if err := e.client.payForRedial(ctx, e); err != nil {
		return nil, err
	}
	return &dialAttempt{endpoint: e, began: time.Now()}, nil
}

// openSocket begins the next attempt of a gRPC connection to e.
func (c *connection) openSocket(ctx context.Context, e *endpoint, timeout time.Duration) (net.Conn, error) {
	a, err := e.beginAttempt(ctx)
	if err != nil {
		return nil, err
	}
	c.attempt.Store(a)
	socket, err := e.connect(ctx, timeout)
	if err != nil {
		c.failAttempt(a)
		return nil, err
	}
	a.hasSocket.Store(true)
	return socket, nil
}

// fail ends the attempt. Each late failure counts as a timeout, because a member whose own limit
// for the handshake has passed simply closes the connection.
func (a *dialAttempt) fail() {
	if !a.hasFailed.Swap(true) && time.Since(a.began) > a.endpoint.client.cfg.Stall {
		a.endpoint.dialTimedOut.Store(new(time.Now()))
	}
}

// failAttempt ends an attempt of the connection, unless the client has closed the connection.
func (c *connection) failAttempt(a *dialAttempt) {
	if c.GetState() != connectivity.Shutdown {
		a.fail()
	}
}

// runningAttempt returns the attempt to connect that is under way, or nil. The state alone does not
// show it: after one failed attempt, gRPC reports a failure until a later one succeeds.
func (c *connection) runningAttempt() *dialAttempt {
	a := c.attempt.Load()
	state := c.GetState()
	isAttempting := state == connectivity.Connecting || state == connectivity.TransientFailure
	if a == nil || a.hasFailed.Load() || !isAttempting {
		return nil
	}
	return a
}

// payForRedial waits for a token if the last attempt to connect to e has timed out. It leaves half
// of the time of ctx to the attempt.
func (c *Client) payForRedial(ctx context.Context, e *endpoint) error {
	if e.dialTimedOut.Load() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.handshakeTimeout/2)
	defer cancel()
	e.waitingDials.Add(1)
	defer e.waitingDials.Add(-1)
	ended := e.endedCalls.Load()
	for since := e.dialTimedOut.Load(); since != nil; since = e.dialTimedOut.Load() {
		isNeeded := !c.dialsInVain(e) || e.endedCalls.Load() != ended
		if isNeeded && !c.hasOlderDial(*since) && c.takeForConnection() {
			e.dialTimedOut.Store(nil)
		} else if !retry.Sleep(ctx, c.budget.retryPause()) {
			return errNoSocket
		}
	}
	return nil
}

// hasOlderDial reports whether an endpoint has been waiting for a token since before the given time.
// It goes first, or two members that keep failing could hide a third that works.
func (c *Client) hasOlderDial(than time.Time) bool {
	return slices.ContainsFunc(c.endpoints(), func(e *endpoint) bool {
		since := e.dialTimedOut.Load()
		return since != nil && since.Before(than) && e.waitingDials.Load() > 0
	})
}

// takeForConnection reports whether it has taken a token for a new connection.
func (c *Client) takeForConnection() bool {
	if c.isRenewing() {
		return c.budget.takeForRenewal()
	}
	return c.budget.take()
}

// dialsInVain reports whether gRPC keeps connecting to an endpoint that the client has left. A
// learned endpoint should be ready, because the check of its identity needs a quorum.
func (c *Client) dialsInVain(e *endpoint) bool {
	isLeft := e != c.current.Load() && !e.isLearned()
	return isLeft && e.conn.Load().GetState() == connectivity.TransientFailure
}

// stopDialing ends gRPC's attempts to connect to an endpoint that the client has left. All former
// clients of a member would otherwise greet its return with handshakes that they do not need. A
// handshake that is under way may finish.
func (c *Client) stopDialing(e *endpoint) {
	conn := e.conn.Load()
	if c.dialsInVain(e) && conn.runningAttempt() == nil {
		e.reconnect(conn) // the new connection is idle until its first call
	}
}

// recordingTransport stores the result of each handshake, because gRPC passes on only the text of
// an error. It also counts the reads of the connection. The dialer cannot do that, because gRPC
// sets options of the socket only on a plain [net.TCPConn].
type recordingTransport struct {
	credentials.TransportCredentials
	endpoint   *endpoint
	connection *connection
}

func (t recordingTransport) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := t.TransportCredentials.ClientHandshake(ctx, authority, raw)
	t.endpoint.handshakeError.Store(&err)
	attempt := t.connection.attempt.Load()
	fail := func() { t.connection.failAttempt(attempt) }
	if err != nil {
		fail()
		return nil, nil, err
	}
	return &countingConn{Conn: conn, reads: &t.endpoint.reads, fail: fail}, info, nil
}

func (t recordingTransport) Clone() credentials.TransportCredentials { return t }

// countingConn counts the reads that have delivered data. The first of them completes the attempt
// to connect.
type countingConn struct {
	net.Conn
	reads   *atomic.Uint64
	hasRead atomic.Bool
	fail    func() // ends the attempt
}

func (c *countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.hasRead.Store(true)
		c.reads.Add(1)
	}
	return n, err
}

func (c *countingConn) Close() error {
	if !c.hasRead.Load() {
		c.fail()
	}
	return c.Conn.Close()
}
