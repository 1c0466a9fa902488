package etcdapi

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// Each renewal waits for a quorum, so sequential renewals would be slow for clients with many leases. A stream renews
// up to streamRenewals leases concurrently. All streams together use at most maxRenewals goroutines for this.
const streamRenewals, maxRenewals = 64, 1024

// LeaseKeepAlive renews the leases that the client sends on the stream.
func (s *leaseServer) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	defer context.AfterFunc(s.stopped, func() { cancel(rpctypes.ErrGRPCStopped) })()
	if requiresLeader(ctx) {
		defer s.leader.watch(cancel)()
	}
	k := &keepAliveStream{server: s, stream: stream, ctx: ctx, cancel: cancel, requests: make(chan *pb.LeaseKeepAliveRequest, streamRenewals)}
	go k.receive()
	// Many streams have only one request, so answer the first request without a new goroutine. gRPC
	// flow control cannot block the first response of a stream.
	if r := k.next(); r != nil {
		k.answer([]*pb.LeaseKeepAliveRequest{r})
	}
	if r := k.next(); r != nil {
		done := make(chan struct{})
		go func() {
			defer close(done)
			k.answerAll(r)
		}()
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// keepAliveStream is the state of one call of LeaseKeepAlive. If a renewal fails, ctx is canceled.
// The renewal of a lease that does not exist does not count as a failure.
type keepAliveStream struct {
	server   *leaseServer
	stream   pb.Lease_LeaseKeepAliveServer
	ctx      context.Context
	cancel   context.CancelCauseFunc
	requests chan *pb.LeaseKeepAliveRequest // closed after the last request of the client
}

func (k *keepAliveStream) receive() {
	for {
		r, err := k.stream.Recv()
		if errors.Is(err, io.EOF) {
			close(k.requests)
			return
		}
		if err != nil {
			k.cancel(err)
			return
		}
		select {
		case k.requests <- r:
		case <-k.ctx.Done():
			return
		}
	}
}

// next waits for the next request. It returns nil at the end of the stream.
func (k *keepAliveStream) next() *pb.LeaseKeepAliveRequest {
	if k.ctx.Err() != nil {
		return nil
	}
	select {
	case r := <-k.requests:
		return r
	case <-k.ctx.Done():
		return nil
	}
}

// answerAll answers r and all later requests. Queued requests are answered as one batch.
func (k *keepAliveStream) answerAll(r *pb.LeaseKeepAliveRequest) {
	for ; r != nil; r = k.next() {
		batch := append(make([]*pb.LeaseKeepAliveRequest, 0, 1+len(k.requests)), r)
		for len(batch) < cap(batch) {
			batch = append(batch, <-k.requests)
		}
		k.answer(batch)
	}
}

// answer first renews all leases of the batch, and then sends the responses from one goroutine. If
// the client does not read the responses, only this goroutine blocks.
func (k *keepAliveStream) answer(batch []*pb.LeaseKeepAliveRequest) {
	responses := make([]*pb.LeaseKeepAliveResponse, len(batch))
	if len(batch) > 1 && k.server.caps.KeepAliveMany != nil {
		if err := k.server.renewMany(k.ctx, batch, responses); err != nil {
			k.cancel(err)
			return
		}
	}
	k.renewEach(batch, responses)
	for _, resp := range responses {
		if resp == nil {
			return
		}
		if err := k.stream.Send(resp); err != nil {
			k.cancel(err)
			return
		}
	}
}

// renewEach concurrently renews each lease of the batch whose element in responses is still nil. If
// a renewal fails, renewEach ends the stream, and some elements remain nil.
func (k *keepAliveStream) renewEach(batch []*pb.LeaseKeepAliveRequest, responses []*pb.LeaseKeepAliveResponse) {
	renew := func(i int) {
		var err error
		if responses[i], err = k.server.renew(k.ctx, batch[i]); err != nil {
			k.cancel(err)
		}
	}
	var renewing sync.WaitGroup
	defer renewing.Wait()
	for i := range batch {
		switch {
		case responses[i] != nil:
		case i == len(batch)-1:
			renew(i)
		default:
			select {
			case k.server.renewals <- struct{}{}:
			case <-k.ctx.Done():
				return
			}
			renewing.Go(func() {
				defer func() { <-k.server.renewals }()
				renew(i)
			})
		}
	}
}

// renewMany renews leases with one command, which needs less CPU time than a goroutine and a command per lease. It
// sets the response only for the leases that it has renewed.
func (s *leaseServer) renewMany(ctx context.Context, batch []*pb.LeaseKeepAliveRequest, responses []*pb.LeaseKeepAliveResponse) error {
	ids, wanted := make([]kv.LeaseID, len(batch)), make([]bool, len(batch))
	for i, r := range batch {
		x, err := fieldsOf[extension.Request](r)
		if err != nil {
			return err
		}
		ids[i], wanted[i] = kv.LeaseID(r.ID), x.GetWanted()
	}
	ctx, err := s.withCaller(ctx)
	if err != nil {
		return toStatus(err)
	}
	results, err := s.caps.KeepAliveMany(ctx, ids)
	if err != nil {
		return toStatus(err)
	}
	for i := range results {
		if results[i].TTL > 0 {
			responses[i] = s.renewed(ids[i], &results[i], wanted[i])
		}
	}
	return nil
}

// renew renews one lease. The TTL in the response is 0 if the lease does not exist.
func (s *leaseServer) renew(ctx context.Context, r *pb.LeaseKeepAliveRequest) (*pb.LeaseKeepAliveResponse, error) {
	x, err := fieldsOf[extension.Request](r)
	if err != nil {
		return nil, err
	}
	if s.renewing.add(remoteAddr(ctx), time.Now()) {
		ctx = kv.AllowDelay(ctx)
	}
	res, err := s.store.KeepAlive(ctx, kv.LeaseID(r.ID))
	if errors.Is(err, kv.ErrLeaseNotFound) {
		return &pb.LeaseKeepAliveResponse{Header: s.header(s.currentHeader(), x.GetWanted()), ID: r.ID}, nil
	}
	if err != nil {
		return nil, toStatus(err)
	}
	return s.renewed(kv.LeaseID(r.ID), &res, x.GetWanted()), nil
}

// renewed returns the response for a renewed lease. If wanted is true, the response has Concord's additional fields.
func (s *leaseServer) renewed(id kv.LeaseID, res *kv.LeaseResult, wanted bool) *pb.LeaseKeepAliveResponse {
	resp := &pb.LeaseKeepAliveResponse{Header: s.header(res.Header, wanted), ID: int64(id), TTL: seconds(res.TTL)}
	if wanted {
		extension.Set(resp, leaseFields(res))
	}
	return resp
}
