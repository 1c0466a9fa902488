package client

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"

	"github.com/concord-kv/concord/internal/keys/retry"
)

var (
	errNoSocket  = &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded}
	errPostponed = &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("postponed, because earlier attempts have failed")}
)

// maxNeedPause is the longest time in which a postponed attempt notices that a call needs it.
const maxNeedPause = 250 * time.Millisecond

// dialAttempt is one attempt to connect, with its handshakes of TCP, TLS and HTTP/2.
type dialAttempt struct {
	endpoint   *endpoint
	began      time.Time
	endedCalls uint64      // of the endpoint, when the attempt began
	hasSocket  atomic.Bool // the handshake of TCP is complete
	hasEnded   atomic.Bool
}

// beginAttempt waits until isNeeded reports true, and for a token if the last attempt to connect to
// e has timed out. The wait leaves half of the time to the attempt. servesRenewals says whether a
// renewal can depend on the connection.
func (e *endpoint) beginAttempt(ctx context.Context, servesRenewals bool, isNeeded func() bool) (*dialAttempt, error) {
	c := e.client
	ctx, cancel := context.WithTimeout(ctx, c.cfg.handshakeTimeout/2)
	defer cancel()
	for !isNeeded() {
		if !retry.Sleep(ctx, min(c.budget.retryPause(), maxNeedPause)) {
			return nil, errPostponed
		}
	}
	if !c.payForRedial(ctx, e, servesRenewals) {
		return nil, errPostponed
	}
	return &dialAttempt{endpoint: e, began: time.Now(), endedCalls: e.endedCalls.Load()}, nil
}

// openSocket begins the next attempt of a gRPC connection to e.
func (c *connection) openSocket(ctx context.Context, e *endpoint, timeout time.Duration) (net.Conn, error) {
	endedCalls := e.endedCalls.Load()
	a, err := e.beginAttempt(ctx, true, func() bool { return c.isNeeded(e, endedCalls) })
	c.isPostponed.Store(err != nil)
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

// isNeeded reports whether an attempt may begin. endedCalls is the count of e at the time when gRPC
// has requested it. After a failure, gRPC dials by itself, and calls fail at once instead of
// waiting. Only an ended call then shows that the client still wants the connection.
func (c *connection) isNeeded(e *endpoint, endedCalls uint64) bool {
	last := c.attempt.Load()
	switch {
	case c.GetState() != connectivity.TransientFailure:
		return true
	case e.dialTimedOut.Load() != nil: // the calls that have waited for the last attempt do not count
		return e.endedCalls.Load() != endedCalls
	case e.isLeft() && last != nil:
		return e.endedCalls.Load() != last.endedCalls
	}
	return true
}

// isLeft reports whether the client needs a connection to e only for a call. It connects to a
// learned endpoint in advance, because the check of its identity needs a quorum.
func (e *endpoint) isLeft() bool { return e != e.client.current.Load() && !e.isLearned() }

// fail ends the attempt. Each late failure counts as a timeout, because a member whose own limit
// for the handshake has passed simply closes the connection.
func (a *dialAttempt) fail() {
	if a.hasEnded.Swap(true) {
		return
	}
	c := a.endpoint.client
	if time.Since(a.began) <= c.cfg.Stall {
		a.endpoint.dialTimedOut.Store(nil)
		return
	}
	if a.hasSocket.Load() {
		c.budget.redials.recordLateHandshake(a.began)
	}
	a.endpoint.dialTimedOut.Store(new(time.Now()))
}

// recordAnswer makes the next attempt free, because the member has answered this one.
func (a *dialAttempt) recordAnswer() {
	a.endpoint.dialTimedOut.Store(nil)
	a.endpoint.client.budget.redials.recordProgress()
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
	if a == nil || a.hasEnded.Load() || !isAttempting {
		return nil
	}
	return a
}

// payForRedial waits for a token if the last attempt to connect to e has timed out. It returns
// false if ctx ends first, or if the turn of another endpoint is due. That endpoint dials only for
// a call, so the calls must not wait at e.
func (c *Client) payForRedial(ctx context.Context, e *endpoint, servesRenewals bool) bool {
	e.waitingDials.Add(1)
	defer e.waitingDials.Add(-1)
	pay := c.budget.take
	if servesRenewals {
		pay = c.takeForConnection
		e.waitingRenewalDials.Add(1)
		defer e.waitingRenewalDials.Add(-1)
	}
	for since := e.dialTimedOut.Load(); since != nil; since = e.dialTimedOut.Load() {
		isUrgent := servesRenewals && c.isRenewing()
		if !c.hasOlderDial(*since, isUrgent) && c.budget.redials.permit(e, servesRenewals, pay) {
			var unpaid *time.Time
			if c.budget.redials.isTakingTurns() { // a turn is for one of HTTP's concurrent handshakes
				unpaid = new(time.Now())
			}
			e.dialTimedOut.Store(unpaid)
			return true
		}
		if c.budget.redials.awaitsOther(e) || !retry.Sleep(ctx, c.budget.retryPause()) {
			return false
		}
	}
	return true
}

// hasOlderDial reports whether an endpoint has been waiting for a token since before the given
// time. It goes first, or two members that keep failing could hide a third that works. An urgent
// attempt yields only to those that can use the tokens of renewals too.
func (c *Client) hasOlderDial(than time.Time, isUrgent bool) bool {
	return slices.ContainsFunc(c.endpoints(), func(e *endpoint) bool {
		since := e.dialTimedOut.Load()
		waiting := e.waitingDials.Load()
		if isUrgent {
			waiting = e.waitingRenewalDials.Load()
		}
		return since != nil && since.Before(than) && waiting > 0
	})
}

// takeForConnection reports whether it has taken a token for a new connection.
func (c *Client) takeForConnection() bool {
	if c.isRenewing() {
		return c.budget.takeForRenewal()
	}
	return c.budget.take()
}

// stopDialing ends gRPC's attempts to connect to an unused endpoint, unless one is under way. There
// are two reasons:
//   - The client has left the endpoint. All former clients of a member would otherwise greet its
//     return with handshakes that they do not need.
//   - The next attempt costs a token. The next call should pay and wait for it, not fail at once.
func (c *Client) stopDialing(e *endpoint) {
	conn := e.conn.Load()
	hasFailed := conn.GetState() == connectivity.TransientFailure && conn.runningAttempt() == nil
	costsToken := e.dialTimedOut.Load() != nil
	if hasFailed && (e.isLeft() || costsToken) {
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
	if err != nil {
		t.connection.failAttempt(attempt)
		return nil, nil, err
	}
	return &countingConn{Conn: conn, connection: t.connection, attempt: attempt}, info, nil
}

func (t recordingTransport) Clone() credentials.TransportCredentials { return t }

// countingConn counts the reads that have delivered data. Without one, its attempt has failed.
type countingConn struct {
	net.Conn
	connection *connection
	attempt    *dialAttempt
	hasRead    atomic.Bool
}

func (c *countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		if !c.hasRead.Swap(true) {
			c.attempt.recordAnswer()
		}
		c.attempt.endpoint.reads.Add(1)
	}
	return n, err
}

func (c *countingConn) Close() error {
	if c.hasRead.Load() {
		c.attempt.hasEnded.Store(true)
	} else {
		c.connection.failAttempt(c.attempt)
	}
	return c.Conn.Close()
}
