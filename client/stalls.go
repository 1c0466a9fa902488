package client

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// watchStalls checks the health of each endpoint that has calls in progress but sends no data.
// A member that hangs or is unreachable can keep its connection open for a long time.
func (c *Client) watchStalls(ctx context.Context) {
	tick := time.NewTicker(c.cfg.Stall)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		for _, e := range c.endpoints() {
			waiting := e.callsInProgress.Load() > 0
			stalled := e.wasWaiting && waiting && e.reads.Load() == e.seenReads
			ended := e.endedCalls.Load()
			isUsed := waiting || ended != e.seenEnded
			switch {
			case !isUsed:
				c.stopDialing(e)
			case e.conn.Load().handshakeTime() > c.cfg.Stall:
				c.raceHandshake(ctx, e)
			case stalled:
				c.probe(ctx, e, c.budget.take)
			}
			e.wasWaiting = waiting
			e.seenEnded = ended
			e.seenReads = e.reads.Load()
		}
	}
}

// probe sends a health check to e, and replaces the connection if it then delivers no data at all.
// pay takes one token for the check and the new connection.
func (c *Client) probe(ctx context.Context, e *endpoint, pay func() bool) {
	if !e.isProbed.CompareAndSwap(false, true) {
		return
	}
	defer e.isProbed.Store(false)
	conn := e.conn.Load()
	if conn.GetState() != connectivity.Ready || !pay() {
		return
	}
	reads := e.reads.Load()
	limited, cancel := context.WithTimeout(ctx, 2*c.cfg.Stall)
	defer cancel()
	if responds(limited, conn) || ctx.Err() != nil {
		return
	}
	// A renewal leaves a hanging member by itself. If all members are slow, it needs this
	// connection, because it has no time for another handshake.
	if len(c.endpoints()) > 1 {
		c.awaitRenewal(ctx)
	}
	if e.reads.Load() == reads {
		e.reconnect(conn)
	}
}

// handshakeTime returns for how long the handshakes of TCP, TLS and HTTP/2 have been running, or 0.
// The state alone does not show this: after one failed attempt, gRPC reports a failure until a
// later one succeeds.
func (c *connection) handshakeTime() time.Duration {
	began := c.attemptBegan.Load()
	state := c.GetState()
	isAttempting := state == connectivity.Connecting || state == connectivity.TransientFailure
	if began == nil || !isAttempting {
		return 0
	}
	return time.Since(*began)
}

// raceHandshake opens a second connection if e is the only endpoint, and uses it if it is ready
// first. No other endpoint can overtake e, which may be a proxy that has chosen a paused member.
func (c *Client) raceHandshake(ctx context.Context, e *endpoint) {
	take := c.budget.take
	if c.isRenewing() {
		take = c.budget.takeForRenewal
	}
	if len(c.endpoints()) > 1 || !take() {
		return
	}
	conn := e.conn.Load()
	second, err := e.dial()
	if err != nil {
		return
	}
	second.outlasts(ctx, c.cfg.DialTimeout)
	isFaster := second.GetState() == connectivity.Ready && conn.GetState() != connectivity.Ready
	if isFaster {
		e.replace(conn, second)
	} else {
		_ = second.Close() // it is unused
	}
}

// countingConn counts the reads that have delivered data.
type countingConn struct {
	net.Conn
	reads *atomic.Uint64
}

func (c countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.reads.Add(1)
	}
	return n, err
}

// stopDialing ends gRPC's attempts to connect to an endpoint that the client has left. All former
// clients of a member would otherwise greet its return with handshakes that they do not need. A
// learned endpoint stays ready, because the check of its identity needs a quorum.
func (c *Client) stopDialing(e *endpoint) {
	conn := e.conn.Load()
	isLeft := e != c.current.Load() && !e.isLearned()
	if isLeft && conn.GetState() == connectivity.TransientFailure {
		e.reconnect(conn) // the new connection is idle until its first call
	}
}

// responds reports whether a health check receives any response, even an error, before ctx ends.
func responds(ctx context.Context, conn *connection) bool {
	_, err := healthpb.NewHealthClient(conn).Check(ctx, new(healthpb.HealthCheckRequest))
	return err == nil || ctx.Err() == nil
}
