package etcdapi

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/server/grpcwire/flat"
	"github.com/concord-kv/concord/internal/sys/stack"
	"github.com/concord-kv/concord/kv"
)

// Leases are renewed concurrently, because each renewal waits for a quorum. streamRenewals limits
// the concurrent renewals of one stream. maxRenewals limits the renewing goroutines of all streams
// together.
const streamRenewals, maxRenewals = 256, 1024

// LeaseKeepAlive renews the leases that the client sends on the stream.
func (s *leaseServer) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	if err := s.checkLeaderOfStream(stream.Context()); err != nil {
		return s.interruption(err)
	}
	lifetime := s.whileUseful
	if needsTimeout(stream.Context()) {
		lifetime = s.whileRunning // each renewal has its own timeout
	}
	ctx, cancel, done := lifetime(stream.Context())
	defer done()
	k := &keepAliveStream{server: s, stream: stream, ctx: ctx, cancel: cancel}
	go k.guard(k.serve) // Recv and Send can block until this handler returns
	<-ctx.Done()
	if err := context.Cause(ctx); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// keepAliveStream is the state of one LeaseKeepAlive stream.
type keepAliveStream struct {
	server *leaseServer
	stream pb.Lease_LeaseKeepAliveServer
	// ctx ends when a renewal fails with an error other than "lease not found". At the normal end
	// of the stream, its cause is io.EOF.
	ctx     context.Context
	cancel  context.CancelCauseFunc
	request pb.LeaseKeepAliveRequest // reused for each request
}

func (k *keepAliveStream) guard(serve func()) {
	k.server.guard(pb.Lease_LeaseKeepAlive_FullMethodName, k.cancel, serve)
}

// renewal is the request to renew one lease.
type renewal struct {
	id     kv.LeaseID
	wanted bool // the client accepts Concord's fields
}

// serve receives all requests of the stream.
func (k *keepAliveStream) serve() {
	stack.Grow()
	// Answer the first request directly. Many streams never send a second one, so this saves a
	// queue and a goroutine.
	r, err := k.receive()
	if err == nil {
		k.answer([]renewal{r})
		r, err = k.receive()
	}
	if err != nil {
		k.cancel(err)
		return
	}
	queue := make(chan renewal, streamRenewals)
	defer close(queue)
	go k.guard(func() { k.answerAll(queue) })
	for ; err == nil; r, err = k.receive() {
		if !k.enqueue(queue, r) {
			return
		}
	}
	if !errors.Is(err, io.EOF) {
		k.cancel(err)
	}
}

func (k *keepAliveStream) receive() (renewal, error) {
	if err := k.stream.RecvMsg(&k.request); err != nil {
		return renewal{}, err
	}
	x, err := fieldsOf[extension.Request](&k.request)
	return renewal{kv.LeaseID(k.request.ID), x.GetWanted()}, err
}

// enqueue waits until it can add r to the queue. It returns false if the stream ends first.
func (k *keepAliveStream) enqueue(queue chan<- renewal, r renewal) bool {
	if len(queue) < cap(queue) { // faster than the select statement
		queue <- r
		return true
	}
	select {
	case queue <- r:
		return true
	case <-k.ctx.Done():
		return false
	}
}

// answerAll answers lease renewal requests until the channel queue is closed. It answers all
// waiting requests as one batch.
func (k *keepAliveStream) answerAll(queue <-chan renewal) {
	for r := range queue {
		batch := append(make([]renewal, 0, 1+len(queue)), r)
		for len(batch) < cap(batch) {
			batch = append(batch, <-queue)
		}
		k.answer(batch)
	}
	k.cancel(io.EOF)
}

// answer first renews all leases of the batch, and then sends the responses from one goroutine. If
// the client does not read the responses, only this goroutine blocks.
func (k *keepAliveStream) answer(batch []renewal) {
	if k.ctx.Err() != nil {
		return
	}
	results, err := k.renewAll(batch)
	if err == nil {
		err = k.respond(batch, results)
	}
	if err != nil {
		k.cancel(err)
	}
}

// respond sends a response for each renewal of the batch.
func (k *keepAliveStream) respond(batch []renewal, results []kv.LeaseResult) error {
	var combined *flat.Batch // nil if each response is sent alone
	if len(batch) > 1 && k.server.opts.AcceptsBatches(k.ctx) {
		combined = flat.NewBatch()
		defer combined.Free()
	}
	var header *pb.ResponseHeader // shared by consecutive responses, if it is equal
	for i, r := range batch {
		result := &results[i]
		if i == 0 || result.Header != results[i-1].Header || r.wanted != batch[i-1].wanted {
			header = k.server.header(result.Header, r.wanted)
		}
		response := &pb.LeaseKeepAliveResponse{Header: header, ID: int64(r.id), TTL: seconds(result.TTL)}
		if r.wanted && result.TTL > 0 {
			extension.Set(response, leaseFields(result))
		}
		if combined != nil {
			f, _ := flat.Of(response) // succeeds, because the response has a header
			combined.Add(f)
		} else if err := k.stream.Send(response); err != nil {
			return err
		}
	}
	if combined != nil {
		return k.stream.SendMsg(combined)
	}
	return nil
}

// renewAll renews the leases of the batch. The TTL in a result is 0 if the lease does not exist.
func (k *keepAliveStream) renewAll(batch []renewal) (results []kv.LeaseResult, err error) {
	if len(batch) == 1 || k.server.caps.KeepAliveMany == nil {
		results = make([]kv.LeaseResult, len(batch))
	} else if results, err = k.server.renewMany(k.ctx, batch); err != nil {
		return nil, err
	}
	k.renewEach(batch, results)
	return results, context.Cause(k.ctx)
}

// renewEach renews the leases in batch concurrently. It skips those that are already renewed
// (results[i].TTL > 0). If a renewal fails, it ends the stream.
func (k *keepAliveStream) renewEach(batch []renewal, results []kv.LeaseResult) {
	renew := func(i int) {
		var err error
		if results[i], err = k.server.renew(k.ctx, batch[i]); err != nil {
			k.cancel(err)
		}
	}
	var renewing sync.WaitGroup
	defer renewing.Wait()
	for i := range batch {
		switch {
		case results[i].TTL > 0:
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
				k.guard(func() { renew(i) })
			})
		}
	}
}

// renewMany renews all leases of the batch with one request to the store, which needs less CPU time
// than a goroutine and a request per lease. The TTL in a result is 0 if the lease was not renewed.
func (s *leaseServer) renewMany(ctx context.Context, batch []renewal) ([]kv.LeaseResult, error) {
	ids := make([]kv.LeaseID, len(batch))
	for i, r := range batch {
		ids[i] = r.id
	}
	policy := s.storeFor(batch[0].wanted).policy
	results, err := withLeader(ctx, s.API, policy, leaseCall, func(ctx context.Context) ([]kv.LeaseResult, error) {
		ctx, err := s.withCaller(ctx)
		if err != nil {
			return nil, err
		}
		return s.caps.KeepAliveMany(ctx, ids)
	})
	return results, toStatus(err)
}

// renew renews one lease. The TTL in the result is 0 if the lease does not exist.
func (s *leaseServer) renew(ctx context.Context, r renewal) (kv.LeaseResult, error) {
	if s.renewing.add(remoteAddr(ctx), time.Now()) {
		ctx = kv.AllowDelay(ctx)
	}
	result, err := s.storeFor(r.wanted).KeepAlive(ctx, r.id)
	if errors.Is(err, kv.ErrLeaseNotFound) {
		s.callerLimits.Failed(ClientOf(ctx), err)
		return kv.LeaseResult{Header: s.currentHeader()}, nil
	}
	return result, toStatus(err)
}
