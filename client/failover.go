package client

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"google.golang.org/grpc/connectivity"

	"github.com/concord-kv/concord/kv"
)

// round yields each endpoint once for failover, starting with the current one. The caller breaks
// out of the loop when an endpoint works. If the loop continues instead, the client treats that
// endpoint as failed.
func (c *Client) round(ctx context.Context) iter.Seq[*endpoint] {
	return func(yield func(*endpoint) bool) {
		var tried []*endpoint
		for e := c.current.Load(); e != nil; e = c.untried(tried) {
			c.awaitAddress(ctx, e)
			if !yield(e) {
				return
			}
			tried = append(tried, e)
			c.leave(e)
		}
	}
}

// leave switches the client from the failed endpoint to the next one in the list. It does not
// switch if a concurrent call has already done so.
func (c *Client) leave(failed *endpoint) {
	c.refresh()
	all := c.endpoints()
	next := all[(slices.Index(all, failed)+1)%len(all)]
	c.current.CompareAndSwap(failed, next)
	c.remove(func(e *endpoint) bool { return e == failed && e.obsolete.Load() })
}

// untried returns the next endpoint that a call has not tried yet, or nil. The search starts at the
// client's current endpoint, which concurrent calls can change at any time.
func (c *Client) untried(tried []*endpoint) *endpoint {
	all := c.endpoints()
	start := max(0, slices.Index(all, c.current.Load()))
	for k := range all {
		if e := all[(start+k)%len(all)]; !slices.Contains(tried, e) {
			return e
		}
	}
	return nil
}

// awaitAddress waits for the first DNS lookup of the endpoint's host name. It gives up on a slow
// lookup if another endpoint already has an IP address.
func (c *Client) awaitAddress(ctx context.Context, e *endpoint) {
	for e.unresolved() {
		err := e.name.wait(ctx)
		if !errors.Is(err, errSlowLookup) {
			return
		}
		e.dialError.Store(&err)
		c.refresh()
		if ctx.Err() != nil || slices.ContainsFunc(c.endpoints(), func(other *endpoint) bool { return !other.unresolved() }) {
			return
		}
	}
}

var errAbandoned = errors.New("another endpoint works")

// attempt sends a request to one endpoint, and gives up if another endpoint overtakes that one.
func attempt[R any](ctx context.Context, c *Client, e *endpoint, again retryPolicy, f request[R]) (res R, sent bool, err error) {
	isImpatient := c.isFirstContact() || c.cfg.ConnectTimeout > 0
	if len(c.endpoints()) == 1 || e.conn.Load().hasStream() { // calls that share a stream are too frequent for a timer each
		return callWhenConnected(ctx, c, e, isImpatient, f)
	}
	limited, abandon := context.WithCancelCause(ctx)
	defer abandon(nil)
	timer := c.afterOvertaking(limited, e, func() {
		// Cancel the request only if it was not sent yet, or if it is safe to repeat. Otherwise
		// keep waiting, because only the response tells whether the request was executed.
		waitsToSend := e.isConnecting() || c.session.isLoggingIn()
		if waitsToSend || c.mayRepeat(limited, again) {
			abandon(errAbandoned)
		}
	})
	defer timer.Stop()
	res, sent, err = callWhenConnected(limited, c, e, isImpatient, f)
	if context.Cause(limited) != errAbandoned {
		return res, sent, err
	}
	code := kv.CodeOf(err)
	if code == kv.Canceled || code == kv.Unavailable { // a success or another error is a response of the server
		err = kv.ErrTimeout
		if !sent {
			err = e.notSent(err)
		}
	}
	return res, sent, err
}

func (e *endpoint) isConnecting() bool { return e.conn.Load().GetState() == connectivity.Connecting }

// isFirstContact reports whether no endpoint has responded yet, so that the addresses may be wrong.
func (c *Client) isFirstContact() bool { return serverKind(c.server.Load()) == unknownServer }

// callWhenConnected is like callEndpoint, but an impatient call waits only [Config.DialTimeout] for
// a connection. The handshake continues for later calls.
func callWhenConnected[R any](ctx context.Context, c *Client, e *endpoint, isImpatient bool, f request[R]) (res R, sent bool, err error) {
	if conn := e.conn.Load(); isImpatient && conn.GetState() != connectivity.Ready {
		e.callsInProgress.Add(1) // for watchStalls
		isLate := conn.outlasts(ctx, c.cfg.DialTimeout)
		e.callsInProgress.Add(-1)
		if isLate {
			return res, false, e.notSent(kv.ErrTimeout)
		}
	}
	return callEndpoint(ctx, e, f)
}

// outlasts connects, and reports whether the attempt is still undecided after the limit.
func (c *connection) outlasts(ctx context.Context, limit time.Duration) bool {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for state := c.GetState(); state == connectivity.Idle || state == connectivity.Connecting; state = c.GetState() {
		c.Connect()
		if !c.WaitForStateChange(limited, state) {
			return ctx.Err() == nil
		}
	}
	return false
}

// responsiveFirst yields all endpoints, starting at the current endpoint. Endpoints
// that fail a health check are last, because a request to them could block until its timeout.
func (c *Client) responsiveFirst(ctx context.Context) iter.Seq[*endpoint] {
	return func(yield func(*endpoint) bool) {
		if e, ok := ctx.Value(onlyEndpoint{client: c}).(*endpoint); ok {
			yield(e)
			return
		}
		var silent []*endpoint
		for e := range c.round(ctx) {
			hasAlternative := len(silent)+1 < len(c.endpoints())
			isPaid := len(silent) > 0 // one token pays for all health checks of the call
			if hasAlternative && c.isSilent(ctx, e, isPaid) {
				silent = append(silent, e)
				continue
			}
			if !yield(e) {
				return
			}
		}
		for _, e := range silent {
			if !yield(e) {
				return
			}
		}
	}
}

// isSilent reports whether e leaves a health check unanswered beyond the patience of the call.
// Unless the search for another endpoint is paid, the check stays open until there is a token.
func (c *Client) isSilent(ctx context.Context, e *endpoint, isPaid bool) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(c.patience(ctx), func() {
		if isPaid || c.budget.await(ctx) {
			cancel()
		}
	})
	defer timer.Stop()
	return !responds(ctx, e.conn.Load())
}
