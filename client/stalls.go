package client

import (
	"context"
	"time"

	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// watchStalls checks the health of each endpoint that has calls in progress but sends no responses.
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
			answers := e.answeredCalls.Load()
			waiting := e.callsInProgress.Load() > 0
			stalled := e.wasWaiting && waiting && answers == e.seenAnswers
			if stalled {
				c.probe(ctx, e)
				answers = e.answeredCalls.Load()
			}
			if unused := !waiting && answers == e.seenAnswers; unused {
				c.stopDialing(e)
			}
			e.seenAnswers = answers
			e.wasWaiting = waiting
		}
	}
}

// probe sends a health check to the endpoint e, and reconnects if e does not respond.
func (c *Client) probe(ctx context.Context, e *endpoint) {
	conn := e.conn.Load()
	if !responds(ctx, conn, 2*c.cfg.Stall) && ctx.Err() == nil {
		_ = e.reconnect(conn) // an error can only come from closing conn, and the calls end anyway
	}
}

// stopDialing ends gRPC's attempts to connect to an endpoint that the client has left. All former
// clients of a member would otherwise greet its return with handshakes that they do not need. A
// learned endpoint stays ready, because the check of its identity needs a quorum.
func (c *Client) stopDialing(e *endpoint) {
	conn := e.conn.Load()
	isLeft := e != c.current.Load() && !e.isLearned()
	if isLeft && conn.GetState() == connectivity.TransientFailure {
		_ = e.reconnect(conn) // the new connection is idle until its first call
	}
}

// responds reports whether a health check receives any response, even an error, within the limit.
func responds(ctx context.Context, conn *connection, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_, err := healthpb.NewHealthClient(conn).Check(ctx, new(healthpb.HealthCheckRequest))
	return err == nil || ctx.Err() == nil
}
