package client

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/kv"
)

// maxOpenStalls is the lifetime of a request of a renewal, as a multiple of [Config.Stall]. It
// limits the number of open requests during an outage.
const maxOpenStalls = 8

// renewal is one call of [Client.KeepAlive]. Its attempts time out early, so that it fails over in
// time. Their requests stay open, and the first response counts: if the whole cluster is slow, no
// later request would end earlier.
type renewal struct {
	// Set by renew, then read only.
	client  *Client
	request *pb.LeaseKeepAliveRequest
	ctx     context.Context // of the requests
	end     context.CancelFunc

	limit time.Duration                   // of the next attempt
	late  atomic.Pointer[renewalResponse] // the first response to an attempt that has timed out
}

type renewalResponse struct {
	conn *connection
	peer peer.Peer
	body pb.LeaseKeepAliveResponse
	err  error // a gRPC status
}

func (c *Client) renew(ctx context.Context, request *pb.LeaseKeepAliveRequest) (*pb.LeaseKeepAliveResponse, error) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	r := &renewal{client: c, request: request, ctx: ctx, end: end, limit: 2 * c.cfg.Stall}
	if deadline, ok := ctx.Deadline(); ok && len(c.endpoints()) > 1 {
		r.limit = min(r.limit, time.Until(deadline)/4)
	}
	body, err := callNow(ctx, c, harmless, r.attempt)
	late := r.late.Load()
	if err == nil || late == nil {
		return body, err
	}
	c.returnTo(late.conn)
	if late.err != nil {
		return nil, fromStatus(late.err)
	}
	return &late.body, nil
}

// attempt is the [request] of the renewal.
func (r *renewal) attempt(ctx context.Context, conn *connection, opts ...grpc.CallOption) (*pb.LeaseKeepAliveResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, r.limit)
	defer cancel()
	r.limit = 2 * r.client.cfg.Stall
	responses := make(chan *renewalResponse, 1)
	go func() { responses <- r.send(conn) }()
	select {
	case response := <-responses:
		setPeer(opts, &response.peer)
		return &response.body, response.err
	case <-ctx.Done():
	}
	go func() { r.acceptLate(<-responses) }()
	if conn.GetState() == connectivity.Ready { // gRPC names the peer only at the end of the request
		setPeer(opts, &peer.Peer{Addr: new(net.TCPAddr)})
	}
	return nil, status.FromContextError(ctx.Err()).Err()
}

func (r *renewal) send(conn *connection) *renewalResponse {
	ctx, cancel := context.WithTimeout(r.ctx, maxOpenStalls*r.client.cfg.Stall)
	defer cancel()
	response := &renewalResponse{conn: conn}
	// Call the streaming method KeepAlive as a unary method, which needs fewer packets.
	response.err = conn.Invoke(ctx, pb.Lease_LeaseKeepAlive_FullMethodName, r.request, &response.body, grpc.Peer(&response.peer))
	return response
}

// acceptLate ends the renewal if the response says whether the lease exists.
func (r *renewal) acceptLate(response *renewalResponse) {
	isDecisive := response.err == nil || errors.Is(fromStatus(response.err), kv.ErrLeaseNotFound)
	if isDecisive && r.late.CompareAndSwap(nil, response) {
		r.end()
	}
}

// returnTo makes the endpoint of conn the current one.
func (c *Client) returnTo(conn *connection) {
	for _, e := range c.endpoints() {
		if e.conn.Load() == conn {
			c.current.Store(e)
		}
	}
}
