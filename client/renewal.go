package client

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/kv"
)

// renewal is one call of [Client.KeepAlive]. If an endpoint is slow, copies of the request go to
// the others. All requests stay open, and the first response counts: if the whole cluster is slow,
// no later request would end earlier.
type renewal struct {
	// Set by renew, then read only.
	client  *Client
	request *pb.LeaseKeepAliveRequest
	began   time.Time
	ctx     context.Context // of the requests; it ends with the renewal
	end     context.CancelFunc

	ofCopy atomic.Pointer[renewalResult] // the first result of a copy
}

type renewalResult struct {
	response *pb.LeaseKeepAliveResponse
	err      error
}

func (c *Client) renew(ctx context.Context, request *pb.LeaseKeepAliveRequest) (*pb.LeaseKeepAliveResponse, error) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	r := &renewal{client: c, request: request, began: time.Now(), ctx: ctx, end: end}
	c.lastRenewal.Store(r)
	response, err := callEach(ctx, c, harmless, r.attempt)
	if result := r.ofCopy.Load(); result != nil && err != nil {
		return result.response, result.err
	}
	return response, err
}

// isRenewing reports whether the newest renewal is still open.
func (c *Client) isRenewing() bool {
	r := c.lastRenewal.Load()
	return r != nil && r.ctx.Err() == nil
}

// awaitRenewal waits for the end of the newest renewal, unless that takes very long.
func (c *Client) awaitRenewal(ctx context.Context) {
	r := c.lastRenewal.Load()
	if r == nil {
		return
	}
	select {
	case <-r.ctx.Done():
	case <-time.After(maxOpenStalls*c.budget.stall - time.Since(r.began)):
	case <-ctx.Done():
	}
}

func (r *renewal) attempt(ctx context.Context, e *endpoint) (_ *pb.LeaseKeepAliveResponse, sent bool, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	overtaken := e.nextOvertaking()
	timer := time.AfterFunc(r.patience(), func() { r.copyWhileWaiting(ctx, e, overtaken) })
	defer timer.Stop()
	// A renewal waits for a slow handshake despite Config.ConnectTimeout: its copies fail over.
	return callWhenConnected(ctx, r.client, e, r.client.isFirstContact(), r.send)
}

// patience returns the time until an attempt sends its first copy.
func (r *renewal) patience() time.Duration {
	patience := 2 * r.client.cfg.Stall
	if deadline, ok := r.ctx.Deadline(); ok && len(r.client.endpoints()) > 1 {
		return min(patience, time.Until(deadline)/4)
	}
	return patience
}

func (r *renewal) send(ctx context.Context, conn *connection, opts ...grpc.CallOption) (*pb.LeaseKeepAliveResponse, error) {
	response := new(pb.LeaseKeepAliveResponse)
	// Call the streaming method KeepAlive as a unary method, which needs fewer packets.
	return response, conn.Invoke(ctx, pb.Lease_LeaseKeepAlive_FullMethodName, r.request, response, opts...)
}

// copyWhileWaiting sends copies until ctx, the context of the attempt at the endpoint slow, ends.
func (r *renewal) copyWhileWaiting(ctx context.Context, slow *endpoint, overtaken <-chan struct{}) {
	c := r.client
	for ctx.Err() == nil {
		pause := 2 * c.cfg.Stall
		if isClosed(overtaken) { // another call has paid for the move
			overtaken = nil
			if current := c.current.Load(); current != slow && current.openCopy.Load() != r {
				go r.sendCopy(slow, current)
			}
		} else if !r.startCopy(slow) {
			pause = c.budget.pauseFor(budgetTokens)
		}
		select {
		case <-time.After(pause):
		case <-overtaken:
		case <-ctx.Done():
		}
	}
}

// startCopy reports whether it has started a copy. An endpoint has at most one open copy of all
// renewals, so that a second hanging member cannot use up the budget of a client with many leases.
func (r *renewal) startCopy(slow *endpoint) bool {
	target := r.reserveTarget(slow, nil)
	if target == nil {
		return false
	}
	if !r.client.budget.takeForRenewal() {
		target.openCopy.Store(nil)
		return false
	}
	r.client.stopDialing(target) // so that the copy waits for its connection

	isPaid := func() bool { return true } // the token includes a new connection
	if target.dialTimedOut.Load() != nil && r.client.budget.redials.permit(target, true, isPaid) {
		target.dialTimedOut.Store(nil)
	}
	go r.runCopy(slow, target)
	if target == slow { // behind a TCP proxy, only a new connection reaches another member
		go r.client.probe(r.ctx, slow, func() bool { return true })
	}
	return true
}

// reserveTarget reserves an endpoint for a copy. It returns nil if all have failed or have a copy.
func (r *renewal) reserveTarget(slow *endpoint, failed []*endpoint) *endpoint {
	targets := r.client.others(slow)
	if len(targets) == 0 {
		targets = []*endpoint{slow} // a proxy may choose another member
	}
	for _, e := range targets {
		if !slices.Contains(failed, e) && e.openCopy.CompareAndSwap(nil, r) {
			return e
		}
	}
	return nil
}

// runCopy sends a copy to the reserved target. After an error, the copy goes on to the next
// endpoint, but it visits each only once.
func (r *renewal) runCopy(slow, target *endpoint) {
	var failed []*endpoint
	for ; target != nil; target = r.reserveTarget(slow, failed) {
		r.sendCopy(slow, target)
		target.openCopy.Store(nil)
		if r.ctx.Err() != nil {
			return
		}
		failed = append(failed, target)
	}
}

// sendCopy ends the renewal if the response of e says whether the lease exists.
func (r *renewal) sendCopy(slow, e *endpoint) {
	ctx, cancel := context.WithTimeout(r.ctx, maxOpenStalls*r.client.budget.stall)
	defer cancel()
	response, _, err := callEndpoint(context.WithValue(ctx, ownLoginKey{}, true), e, r.send)
	isDecisive := err == nil || errors.Is(err, kv.ErrLeaseNotFound)
	if !isDecisive || !r.ofCopy.CompareAndSwap(nil, &renewalResult{response: response, err: err}) {
		return
	}
	r.client.budget.redials.recordProgress()
	if e != slow {
		r.client.overtake(slow, e)
	}
	r.end()
}
