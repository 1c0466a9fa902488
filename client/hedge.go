package client

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/connectivity"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// hedgedCall is a renewal that sends copies of its request, called hedges, while it has no
// response. The first response counts. A slow request must stay open: if the whole cluster is slow,
// no later one would end earlier.
type hedgedCall[R any] struct {
	client  *Client
	request request[R]
	end     context.CancelFunc // ends all requests
	winner  atomic.Pointer[hedgeResponse[R]]
}

type hedgeResponse[R any] struct {
	res R
	err error
}

// callHedged is like [callNow] for a [harmless] request, with hedges.
func callHedged[R any](ctx context.Context, c *Client, f request[R]) (R, error) {
	delay := c.hedgeInterval()
	if deadline, ok := ctx.Deadline(); ok && len(c.endpoints()) > 1 {
		delay = min(delay, time.Until(deadline)/4)
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	h := &hedgedCall[R]{client: c, request: f, end: end}
	timer := time.AfterFunc(delay, func() { h.sendHedges(ctx) })
	defer timer.Stop()
	res, err := callNow(ctx, c, harmless, f)
	if winner := h.winner.Load(); err != nil && winner != nil {
		return winner.res, winner.err
	}
	return res, err
}

// hedgeInterval returns how long one hedge can be without a response before the next one starts.
func (c *Client) hedgeInterval() time.Duration { return 2 * c.cfg.Stall }

// sendHedges tries the endpoints in turn, until ctx ends.
func (h *hedgedCall[R]) sendHedges(ctx context.Context) {
	c := h.client
	for {
		slow := c.current.Load()
		targets := c.hedgeTargets(slow)
		lifetime := time.Duration(len(targets)) * c.hedgeInterval() // about one hedge per endpoint is open
		for _, e := range targets {
			turn, endTurn := context.WithTimeout(ctx, c.hedgeInterval())
			go func() {
				defer endTurn()
				if h.send(ctx, e, lifetime) {
					c.current.CompareAndSwap(slow, e)
					h.end()
				}
			}()
			<-turn.Done()
			if ctx.Err() != nil {
				return
			}
		}
		if !retry.Sleep(ctx, retry.Jitter(c.cfg.MaxBackoff)) {
			return
		}
	}
}

// send sends one hedge, and reports whether its response is the first. The original request
// reports other errors than a missing lease.
func (h *hedgedCall[R]) send(ctx context.Context, e *endpoint, lifetime time.Duration) (won bool) {
	ctx, cancel := context.WithTimeout(ctx, lifetime)
	defer cancel()
	res, _, err := callEndpoint(ctx, e, h.request)
	if err != nil && !errors.Is(err, kv.ErrLeaseNotFound) {
		return false
	}
	return h.winner.CompareAndSwap(nil, &hedgeResponse[R]{res, err})
}

// hedgeTargets returns all endpoints: first those with a connection, because a handshake adds to
// the load, and slow last. Several members can be behind its address.
func (c *Client) hedgeTargets(slow *endpoint) []*endpoint {
	var connected, unconnected []*endpoint
	for _, e := range c.othersThan(slow) {
		if e.conn.Load().GetState() == connectivity.Ready {
			connected = append(connected, e)
		} else {
			unconnected = append(unconnected, e)
		}
	}
	return slices.Concat(connected, unconnected, []*endpoint{slow})
}
