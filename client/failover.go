package client

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/connectivity"

	"github.com/concord-kv/concord/internal/keys/retry"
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

// patience returns how long a call waits for a response before it considers other endpoints:
// [Config.Stall], but at most a quarter of the time until the deadline of ctx.
func (c *Client) patience(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(c.cfg.Stall, time.Until(deadline)/4)
	}
	return c.cfg.Stall
}

var errAbandoned = errors.New("another endpoint works")

// attempt sends a request to one endpoint. If that endpoint hangs, attempt switches the client to a
// working one.
func attempt[R any](ctx context.Context, c *Client, e *endpoint, again retryPolicy, f request[R]) (res R, sent bool, err error) {
	if len(c.endpoints()) == 1 || e.conn.Load().stream.Load() != nil { // calls that share a stream are too frequent for a timer each
		return callEndpoint(ctx, e, f)
	}
	limited, abandon := context.WithCancelCause(ctx)
	defer abandon(nil)
	timer := time.AfterFunc(c.patience(ctx), func() {
		other := c.betterThan(limited, e)
		if other == nil {
			return
		}
		c.current.CompareAndSwap(e, other)
		// Cancel the request only if it was not sent yet, or if it is safe to repeat. Otherwise
		// keep waiting, because only the response tells whether the request was executed.
		waitsToSend := e.isConnecting() || c.session.isLoggingIn()
		if waitsToSend || c.mayRepeat(limited, again) {
			abandon(errAbandoned)
		}
	})
	defer timer.Stop()
	res, sent, err = callEndpoint(limited, e, f)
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

// preferQuorum leaves the current endpoint if only another one reaches a quorum. A change that
// cannot be repeated would otherwise wait in a member that is cut off, with an unknown outcome.
func (c *Client) preferQuorum(ctx context.Context) {
	if len(c.endpoints()) == 1 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*c.patience(ctx))
	defer cancel()
	current := c.current.Load()
	other := c.betterThan(ctx, current)
	if other != nil {
		c.current.CompareAndSwap(current, other)
	}
}

// betterThan returns a working endpoint to use instead of e. It returns nil if there is none, or if
// e itself turns out to work.
func (c *Client) betterThan(ctx context.Context, e *endpoint) *endpoint {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// An endpoint normally counts as working if it can reach a quorum. If e is still connecting, it
	// is enough for an endpoint to be connected and to respond.
	works := hasQuorum
	if e.isConnecting() {
		works = func(ctx context.Context, e *endpoint) bool {
			conn := e.conn.Load()
			return responds(ctx, conn, c.cfg.DialTimeout) && conn.GetState() == connectivity.Ready
		}
	}
	limited, stop := context.WithTimeout(ctx, c.patience(ctx))
	defer stop()
	if works(limited, e) {
		return nil
	}
	all := c.endpoints()
	position := slices.Index(all, e)
	others := slices.Concat(all[position+1:], all[:max(position, 0)])
	// Each endpoint has a head start on the next one. Otherwise all clients would move to the
	// member that responds fastest, which is usually the leader.
	headStart := c.patience(ctx) / time.Duration(2*len(all))
	found := make(chan *endpoint, len(others))
	for i, other := range others {
		go func() {
			if !retry.Sleep(ctx, time.Duration(i)*headStart) || !works(ctx, other) {
				other = nil
			}
			found <- other
		}()
	}
	for range others {
		if other := <-found; other != nil {
			return other
		}
	}
	return nil
}

// hasQuorum reports whether the member at e can reach a quorum. It tests this with a linearizable
// read that needs no login. It also returns true if the member rejects the credentials.
func hasQuorum(ctx context.Context, e *endpoint) bool {
	_, err := pb.NewAuthClient(e.conn.Load()).AuthStatus(ctx, new(pb.AuthStatusRequest))
	if err == nil {
		return true
	}
	return ctx.Err() == nil && !resumable(fromStatus(err))
}

// whileResponsive returns a context for a request to e, which ends if e fails a health check. Only
// a slow request causes this check, because one change makes a whole fleet send such requests.
func (c *Client) whileResponsive(ctx context.Context, e *endpoint) (_ context.Context, release func()) {
	patience := c.patience(ctx)
	ctx, cancel := context.WithCancel(ctx)
	timer := time.AfterFunc(patience, func() {
		if !responds(ctx, e.conn.Load(), patience) {
			cancel()
		}
	})
	return ctx, func() {
		timer.Stop()
		cancel()
	}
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
			if hasAlternative && !responds(ctx, e.conn.Load(), c.patience(ctx)) {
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
