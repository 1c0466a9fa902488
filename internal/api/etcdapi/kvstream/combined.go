package kvstream

import (
	"cmp"
	"context"
	"errors"
	"io"
	"runtime"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/extension"
)

// maxTimeout caps the timeout that a client requests for a call. A huge value would overflow a
// time.Duration.
const maxTimeout = 365 * 24 * time.Hour

// combinedStream serves one stream of the gRPC method Combined, on which a client sends several
// calls in one message.
//
// When a call blocks, another goroutine starts the next one. This lets the calls share a Raft log
// entry or a ReadIndex request.
type combinedStream struct {
	// Set by serveCombined, then read only.
	*kvStreams
	srv                 any
	handlers            map[extension.ItemKind]grpc.MethodHandler
	requests, responses grpc.ServerStream
	memory              Memory
	task                func() // executeAll, allocated once

	mu sync.Mutex
	// changed is signaled when a call is removed from the stream, and when the stream is closed.
	changed sync.Cond
	// calls contains the calls of this stream that are in progress. A call is removed when its
	// result has been passed to gRPC.
	calls map[uint64]*combinedCall
	// first and last are the ends of the list of calls that no worker has taken.
	first, last *combinedCall
	// workerRequested is true if a worker goroutine has been requested, but has not started to run
	// executeAll yet.
	workerRequested bool
	// timer calls [combinedStream.expire] at nextExpiry. nextExpiry is zero while the timer is not
	// running.
	timer      *time.Timer
	nextExpiry time.Time
	// finished contains the calls whose result waits to be sent.
	finished []*combinedCall
	// sending is true while a goroutine runs sendResults.
	sending bool
	// closed is true if no further call may start.
	closed bool
}

type combinedCall struct {
	id      uint64
	ctx     callContext
	handle  grpc.MethodHandler
	request mem.SliceBuffer
	next    *combinedCall
	// reserved is the counted memory in bytes.
	reserved int64
	// kind and result are set when the call has finished. unsent is the part of result that has not
	// been sent yet.
	kind   extension.ItemKind
	result mem.BufferSlice
	unsent [][]byte
	// These arrays save an allocation if the request or the result consists of a single buffer.
	requestList [1]mem.Buffer
	unsentList  [1][]byte
}

func (k *kvStreams) serveCombined(srv any, handlers map[extension.ItemKind]grpc.MethodHandler, stream grpc.ServerStream) error {
	return k.limits.ServeCalls(stream, func(requests, responses grpc.ServerStream) error {
		s := &combinedStream{
			kvStreams: k, srv: srv, handlers: handlers, requests: requests, responses: responses,
			memory: k.limits.CallMemory(stream.Context()), calls: map[uint64]*combinedCall{},
		}
		s.changed.L, s.task, s.timer = &s.mu, s.executeAll, time.AfterFunc(maxTimeout, s.expire)
		ctx := responses.Context()
		defer context.AfterFunc(ctx, s.abort)()
		defer s.abort()
		done := make(chan error, 1)
		k.limits.Go(func() { done <- s.receiveAll() })
		var end error
		select {
		case err := <-done:
			if !errors.Is(err, io.EOF) {
				return err
			}
		case <-ctx.Done():
		case <-k.stopping.Done():
			end = rpctypes.ErrGRPCStopped // tells the client that calls without a result were not executed
		}
		s.close()
		if !s.waitForResults() {
			return status.FromContextError(ctx.Err()).Err()
		}
		return end
	})
}

func (s *combinedStream) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.changed.Broadcast()
}

// abort closes the stream and cancels its calls.
func (s *combinedStream) abort() {
	s.close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer.Stop()
	for _, c := range s.calls {
		c.ctx.cancel(cmp.Or(s.responses.Context().Err(), context.Canceled))
	}
}

// expire cancels the calls whose deadline has passed.
func (s *combinedStream) expire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.nextExpiry = time.Time{}
	for _, c := range s.calls {
		switch {
		case c.ctx.deadline.IsZero() || c.ctx.Err() != nil:
		case c.ctx.deadline.After(now):
			s.expireAt(c.ctx.deadline)
		default:
			c.ctx.cancel(context.DeadlineExceeded)
		}
	}
}

// expireAt makes sure that expire runs at the deadline or before. The caller holds s.mu.
func (s *combinedStream) expireAt(deadline time.Time) {
	if s.nextExpiry.IsZero() || deadline.Before(s.nextExpiry) {
		s.nextExpiry = deadline
		s.timer.Reset(max(time.Until(deadline), time.Millisecond)) // each run examines all calls
	}
}

// waitForResults waits until the results of all calls have been sent. It returns false if the
// stream ends first.
func (s *combinedStream) waitForResults() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.calls) > 0 && s.responses.Context().Err() == nil {
		s.changed.Wait()
	}
	return s.responses.Context().Err() == nil
}

func (s *combinedStream) receiveAll() error {
	var message EncodedMessage
	for {
		if err := s.requests.RecvMsg(&message); err != nil {
			return err
		}
		if size := message.Data.Len(); size > extension.MaxBatchBytes {
			message.Free()
			return status.Errorf(codes.InvalidArgument, "a message with combined calls has %d bytes; the limit is %d",
				size, extension.MaxBatchBytes)
		}
		batch := extension.Batch(message.Data.Materialize())
		message.Free()
		s.memory.Add(int64(len(batch)))
		err := s.startAll(batch)
		s.memory.Add(-int64(len(batch)))
		if err != nil {
			return err
		}
	}
}

func (s *combinedStream) startAll(batch extension.Batch) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.requestWorker()
	received := time.Now()
	for item, err := range batch.Items() {
		running, handle := s.calls[item.Call], s.handlers[item.Kind]
		switch {
		case err != nil:
			return status.Error(codes.InvalidArgument, err.Error())
		case item.Kind == extension.KindCancel:
			if running != nil {
				running.ctx.cancel(context.Canceled)
			}
		case handle == nil:
			return status.Errorf(codes.InvalidArgument, "combined call %d has the unknown kind %d", item.Call, item.Kind)
		case running != nil:
			return status.Errorf(codes.InvalidArgument, "combined call %d is already in progress", item.Call)
		default:
			s.enqueue(item, handle, received)
		}
	}
	return nil
}

// enqueue adds a call to the queue. It first waits until the limits on memory and on the number of
// calls permit another call. The caller holds s.mu.
func (s *combinedStream) enqueue(item extension.Item, handle grpc.MethodHandler, received time.Time) {
	c := &combinedCall{id: item.Call, ctx: callContext{parent: s.responses.Context()}, handle: handle, request: item.Data}
	for !s.closed && len(s.calls) > 0 { // the memory of the stream itself includes one call
		if len(s.calls) < extension.MaxCombinedCalls {
			c.reserved = s.memory.ReserveCall(len(item.Data))
			if c.reserved > 0 {
				break
			}
		}
		s.requestWorker()
		s.changed.Wait()
	}
	if s.closed {
		return // nothing is reserved, because closed does not change while the caller holds s.mu
	}
	if item.TimeoutMs != 0 {
		c.ctx.deadline = received.Add(time.Duration(min(item.TimeoutMs, uint64(maxTimeout/time.Millisecond))) * time.Millisecond)
		s.expireAt(c.ctx.deadline)
	}
	if s.first == nil {
		s.first = c
	} else {
		s.last.next = c
	}
	s.last, s.calls[c.id] = c, c
}

// requestWorker makes sure that a worker goroutine picks up the queued calls, even if all running
// workers are blocked. The caller holds s.mu.
func (s *combinedStream) requestWorker() {
	if s.first != nil && !s.workerRequested {
		s.workerRequested = true
		s.workers.run(s.task)
	}
}

// executeAll executes calls until the queue is empty. It also sends their results, unless another
// worker is already sending results.
func (s *combinedStream) executeAll() {
	s.mu.Lock()
	s.workerRequested = false
	for s.first != nil {
		c := s.first
		s.first, c.next = c.next, nil
		s.requestWorker()
		s.mu.Unlock()
		s.execute(c)
		s.mu.Lock()
		s.finished = append(s.finished, c)
		if s.sending {
			continue
		}
		s.sending = true
		others := len(s.calls) > len(s.finished)
		s.mu.Unlock()
		if others {
			// Yield first, so that other calls can finish and their results can be sent in the same
			// message.
			runtime.Gosched()
		}
		s.sendResults()
		s.mu.Lock()
	}
	s.last = nil
	s.mu.Unlock()
}

// execute passes a call to its handler, and encodes the result.
func (s *combinedStream) execute(c *combinedCall) {
	var release func()
	response, err := c.handle(s.srv, &c.ctx, func(v any) (err error) {
		// Drop the encoded request after decoding. Otherwise a blocked call would keep the whole
		// received message in memory.
		defer func() { c.request = nil }()
		if put, ok := v.(*pb.PutRequest); ok && decodePlainPut(c.request, put) {
			return nil
		}
		if _, isTxn := v.(*pb.TxnRequest); isTxn {
			release, err = s.limits.ReserveOps(&c.ctx, CountElements(c.request, len(c.request)))
			if err != nil {
				return err
			}
		}
		return s.decode(append(c.requestList[:0], &c.request), v)
	}, nil)
	if release != nil {
		release()
	}
	c.ctx.cancel(context.Canceled)
	c.request, c.unsent = nil, c.unsentList[:0]
	c.kind = extension.KindResponse
	if err == nil {
		c.result, err = s.codec.Marshal(response)
	}
	if err != nil {
		c.kind = extension.KindStatus
		c.result = s.encodeStatus(err)
	}
	for _, buffer := range c.result {
		if buffer.Len() > 0 {
			c.unsent = append(c.unsent, buffer.ReadOnlyData())
		}
	}
}

// encodeStatus encodes the status that gRPC would send for the error of a handler.
func (s *combinedStream) encodeStatus(failure error) mem.BufferSlice {
	st, ok := status.FromError(failure)
	if !ok {
		st = status.FromContextError(failure)
	}
	p := st.Proto()
	p.Message = strings.ToValidUTF8(p.Message, "\uFFFD")
	data, _ := s.codec.Marshal(p) // fails only for invalid UTF-8
	return data
}

// sendResults sends messages until all finished calls have sent their results. A large result is
// sent in parts. After each part, the rest of this result moves to the end of the queue.
func (s *combinedStream) sendResults() {
	batch := extension.NewBatch()
	defer batch.Free()
	var waiting, sent []*combinedCall
	var unfinished *combinedCall
	for {
		s.mu.Lock()
		s.remove(sent)
		waiting, s.finished = append(waiting, s.finished...), s.finished[:0]
		if unfinished != nil {
			waiting = append(waiting, unfinished)
		}
		s.sending = len(waiting) > 0
		s.mu.Unlock()
		if len(waiting) == 0 {
			return
		}
		batch, sent, unfinished = fill(batch[:0], waiting)
		waiting = waiting[len(sent):]
		if unfinished != nil {
			waiting = waiting[1:]
		}
		_ = s.responses.SendMsg(batch.Message()) // an error ends the stream, and the loop then frees the results
	}
}

// fill packs the results of the waiting calls into the batch until it is full. It also returns the
// calls that fit completely, and the call that fit only partly, if any.
func fill(batch extension.Batch, waiting []*combinedCall) (_ extension.Batch, sent []*combinedCall, unfinished *combinedCall) {
	for i, c := range waiting {
		var data []byte
		if len(c.unsent) > 0 {
			data = c.unsent[0][:min(len(c.unsent[0]), extension.MaxItemBytes)]
		}
		if !batch.HasRoom(len(data)) {
			return batch, waiting[:i], nil
		}
		if len(c.unsent) > 0 {
			c.unsent[0] = c.unsent[0][len(data):]
			if len(c.unsent[0]) == 0 {
				c.unsent = c.unsent[1:]
			}
		}
		if len(c.unsent) > 0 {
			return batch.Append(extension.Item{Call: c.id, Kind: extension.KindPart, Data: data}), waiting[:i], c
		}
		batch = batch.Append(extension.Item{Call: c.id, Kind: c.kind, Data: data})
		c.result.Free()
		c.result, c.unsentList[0] = nil, nil
	}
	return batch, waiting, nil
}

// remove deletes the given answered calls from s.calls, and releases the memory that was reserved
// for them. The caller holds s.mu.
func (s *combinedStream) remove(sent []*combinedCall) {
	var reserved int64
	for _, c := range sent {
		delete(s.calls, c.id)
		reserved += c.reserved
	}
	if reserved > 0 {
		s.memory.Add(-reserved)
	}
	s.changed.Broadcast()
}
