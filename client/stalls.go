package client

import (
	"context"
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
			dialing := e.conn.Load().runningAttempt()
			switch {
			case !isUsed:
				c.stopDialing(e)
			case dialing != nil && time.Since(dialing.began) > c.cfg.Stall:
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

// raceHandshake opens a second connection if e is the only endpoint, and uses it if it is ready
// first. No other endpoint can overtake e, which may be a proxy that has chosen a paused member.
func (c *Client) raceHandshake(ctx context.Context, e *endpoint) {
	if len(c.endpoints()) > 1 || !c.budget.redials.permit(e, true, c.takeForConnection) {
		return
	}
	e.dialTimedOut.Store(nil) // paid
	conn := e.conn.Load()
	second, err := e.dial()
	if err != nil {
		return
	}
	second.outlasts(ctx, c.cfg.DialTimeout)
	isFaster := second.GetState() == connectivity.Ready && conn.GetState() != connectivity.Ready
	if isFaster {
		e.dialTimedOut.Store(nil)
		e.replace(conn, second)
	} else {
		_ = second.Close() // it is unused
	}
}

// responds reports whether a health check receives any response, even an error, before ctx ends.
func responds(ctx context.Context, conn *connection) bool {
	_, err := healthpb.NewHealthClient(conn).Check(ctx, new(healthpb.HealthCheckRequest))
	return err == nil || ctx.Err() == nil
}
