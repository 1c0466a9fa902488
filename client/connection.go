package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

const (
	// streamPeriod is how often the client replaces its stream for combined calls, because proxies can close
	// streams that stay open for a long time.
	streamPeriod = 5 * time.Second
	// The client opens that stream only after minCallsForStream calls within one streamPeriod.
	minCallsForStream = 16
	// A range request that can return more than maxCombinedKeys keys is sent as a unary call.
	maxCombinedKeys = 16
)

// connection is a gRPC connection that combines frequent calls of the service KV on one stream. A call never waits
// for that stream: without it, the call is a unary call. With a server or proxy that lacks the method, all calls are
// unary calls.
type connection struct {
	*grpc.ClientConn
	session *session
	running sync.WaitGroup

	// stream accepts new calls. It is nil while calls are rare.
	stream atomic.Pointer[combinedStream]
	// calls is the number of calls in this period that could be combined.
	calls atomic.Int64
	// largeRead is true if the last read returned a large value. Unary calls copy such values less often.
	largeRead atomic.Bool

	// mu guards the following fields, and the replacement of stream.
	mu     sync.Mutex
	period *time.Timer // nil between periods
	closed bool
}

// Invoke implements [grpc.ClientConnInterface]. For combined calls, it supports only the option [grpc.Peer].
func (c *connection) Invoke(ctx context.Context, method string, request, response any, opts ...grpc.CallOption) error {
	err := errNotSent
	if kind, ok := extension.CombinedKinds[method]; ok && c.mayCombine(ctx, request) {
		if s := c.currentStream(); s != nil {
			err = s.call(ctx, kind, request.(proto.Message), response.(proto.Message), opts)
		}
	}
	if errors.Is(err, errNotSent) {
		err = c.ClientConn.Invoke(ctx, method, request, response, opts...)
	}
	if r, ok := response.(*pb.RangeResponse); ok && len(r.Kvs) > 0 {
		if large := len(r.Kvs[0].Value) > extension.MaxBatchBytes; large != c.largeRead.Load() {
			c.largeRead.Store(large)
		}
	}
	return err
}

func (c *connection) mayCombine(ctx context.Context, request any) bool {
	if r, ok := request.(*pb.RangeRequest); ok {
		if many := len(r.RangeEnd) > 0 && (r.Limit <= 0 || r.Limit > maxCombinedKeys); many || c.largeRead.Load() {
			return false
		}
	}
	_, ownHeaders := metadata.FromOutgoingContext(ctx)
	return !ownHeaders && !wire.HasStatedFields(kv.AuthorOf(ctx)) && ctx.Err() == nil
}

// currentStream counts a call, and returns the stream for it or nil. If calls are frequent, it opens a stream in the
// background.
func (c *connection) currentStream() *combinedStream {
	calls, s := c.calls.Add(1), c.stream.Load()
	if s != nil && s.credentials == c.session.current() && !s.spent.Load() {
		return s
	}
	if s == nil && calls != 1 && calls != minCallsForStream {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
	case s != nil:
		if c.stream.Load() == s {
			c.replace(nil)
			c.calls.Store(0)
		}
	case calls == minCallsForStream:
		c.running.Go(c.open)
	case c.period == nil:
		c.period = time.AfterFunc(streamPeriod, c.endPeriod)
	}
	return nil
}

// endPeriod replaces the stream if calls are still frequent, and otherwise closes it.
func (c *connection) endPeriod() {
	c.mu.Lock()
	defer c.mu.Unlock()
	frequent := c.calls.Swap(0) >= minCallsForStream
	if c.closed || !frequent || c.stream.Load() == nil {
		c.replace(nil)
		c.period = nil
		return
	}
	c.period.Reset(streamPeriod)
	c.running.Go(c.open)
}

// open opens a stream and uses it for further calls.
func (c *connection) open() {
	s := openCombined(c)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replace(s)
	if c.period == nil && !c.closed {
		c.period = time.AfterFunc(streamPeriod, c.endPeriod)
	}
}

// replace sets the stream for further calls; s can be nil. The caller holds c.mu.
func (c *connection) replace(s *combinedStream) {
	if old := c.stream.Swap(s); old != nil {
		old.retire()
	}
}

// Close closes the connection. All calls on it fail.
func (c *connection) Close() error {
	c.mu.Lock()
	c.closed = true
	if c.period != nil {
		c.period.Stop()
	}
	c.mu.Unlock()
	defer c.running.Wait()
	return c.ClientConn.Close()
}
