package client

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/connectivity"

	"github.com/concord-kv/concord/internal/keys/retry"
)

// A timeout alone does not move the client, because all members may be slow. The client moves when
// another endpoint overtakes the current one: it responds to a later request first. That request is
// the copy of a renewal, or a probe of a comparison. The calls that wait at the old endpoint then
// follow, so one token of the budget moves any number of calls.

// maxOpenStalls is the lifetime of a comparison, and of the copy of a renewal, as a multiple of
// [Config.Stall].
const maxOpenStalls = 8

// patience returns how long a call waits for a response before it considers other endpoints:
// [Config.Stall], but at most a quarter of the time until the deadline of ctx.
func (c *Client) patience(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(c.cfg.Stall, time.Until(deadline)/4)
	}
	return c.cfg.Stall
}

// nextOvertaking returns a channel that is closed when another endpoint overtakes e.
func (e *endpoint) nextOvertaking() <-chan struct{} { return *e.overtaken.Load() }

// overtake moves the client away from the endpoint slow, and lets the calls there follow.
func (c *Client) overtake(slow, fast *endpoint) {
	c.refresh()
	c.current.CompareAndSwap(slow, fast)
	close(*slow.overtaken.Swap(new(make(chan struct{}))))
}

// afterOvertaking calls follow if a request that starts now exceeds its patience at e, and another
// endpoint overtakes e. When the request ends, the caller must stop the timer and cancel ctx.
func (c *Client) afterOvertaking(ctx context.Context, e *endpoint, follow func()) *time.Timer {
	overtaken := e.nextOvertaking()
	patience := c.patience(ctx)
	return time.AfterFunc(patience, func() {
		if c.awaitOvertaking(ctx, e, overtaken, patience) {
			follow()
		}
	})
}

// awaitOvertaking compares e with the other endpoints until there is a result. It returns false if
// ctx ends before the channel overtaken is closed.
func (c *Client) awaitOvertaking(ctx context.Context, e *endpoint, overtaken <-chan struct{}, patience time.Duration) bool {
	var joined *comparison
	for !isClosed(overtaken) && ctx.Err() == nil {
		if joined == nil || joined.hasFailed() {
			joined = c.joinComparison(e, patience)
		}
		var again <-chan time.Time
		if joined == nil {
			again = time.After(c.budget.pauseFor(commonTokens))
		} else if !joined.hasWinner() {
			again = time.After(c.budget.retryPause())
		}
		select {
		case <-overtaken:
		case <-again:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// comparison is a search for an endpoint that works better than a slow one. All calls at the slow
// endpoint share it, and it outlives them, so that calls with short deadlines move the client too.
type comparison struct {
	done   chan struct{}
	winner *endpoint // nil if no endpoint works; set before done is closed
}

func (c *comparison) hasWinner() bool { return isClosed(c.done) && c.winner != nil }
func (c *comparison) hasFailed() bool { return isClosed(c.done) && c.winner == nil }

// joinComparison returns the running comparison of e, or starts one. Without budget, it returns
// nil.
func (c *Client) joinComparison(e *endpoint, patience time.Duration) *comparison {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.comparison != nil && !isClosed(e.comparison.done) {
		return e.comparison
	}
	if !c.budget.take() {
		return nil
	}
	started := &comparison{done: make(chan struct{})}
	e.comparison = started
	go func() {
		defer close(started.done)
		ctx, cancel := context.WithTimeout(c.ctx, maxOpenStalls*c.budget.stall)
		defer cancel()
		started.winner = c.firstWorking(ctx, e, patience)
		if started.winner != nil && started.winner != e {
			c.overtake(e, started.winner)
		}
	}()
	return started
}

// preferQuorum leaves the current endpoint if only another one reaches a quorum, and reports
// whether it has done so. A change that cannot be repeated would otherwise wait in a member that is
// cut off, with an unknown outcome.
func (c *Client) preferQuorum(ctx context.Context) bool {
	if len(c.endpoints()) == 1 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*c.patience(ctx))
	defer cancel()
	current := c.current.Load()
	winner := c.firstWorking(ctx, current, c.patience(ctx))
	if winner == nil || winner == current {
		return false
	}
	c.overtake(current, winner)
	return true
}

// firstWorking returns the endpoint that first proves to work, or nil. It asks the others only if e
// fails, or does not respond within the patience.
func (c *Client) firstWorking(ctx context.Context, e *endpoint, patience time.Duration) *endpoint {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// An endpoint normally counts as working if it can reach a quorum. If e is still connecting, it
	// is enough for an endpoint to be connected and to respond.
	works := hasQuorum
	if e.isConnecting() {
		works = isConnected
	}
	others := c.others(e)
	found := make(chan *endpoint, 1+len(others))
	ask := func(asked *endpoint, delay time.Duration) {
		if !retry.Sleep(ctx, delay) || !works(ctx, asked) {
			asked = nil
		}
		found <- asked
	}
	go ask(e, 0)
	open := 1
	select {
	case winner := <-found:
		if winner != nil {
			return winner
		}
		open--
	case <-time.After(patience):
	}
	// Each endpoint has a head start on the next one. Otherwise all clients would move to the
	// member that responds fastest, which is usually the leader.
	headStart := patience / time.Duration(2*(1+len(others)))
	for i, other := range others {
		go ask(other, time.Duration(i)*headStart)
		open++
	}
	for range open {
		if winner := <-found; winner != nil {
			return winner
		}
	}
	return nil
}

// others returns the endpoints except e, starting behind it.
func (c *Client) others(e *endpoint) []*endpoint {
	all := c.endpoints()
	position := slices.Index(all, e)
	return slices.Concat(all[position+1:], all[:max(position, 0)])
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

func isConnected(ctx context.Context, e *endpoint) bool {
	conn := e.conn.Load()
	return responds(ctx, conn) && conn.GetState() == connectivity.Ready
}
