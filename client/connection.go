package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

const (
	// streamPeriod is how often the client replaces its [combinedStream], because proxies can close
	// streams that stay open for a long time.
	streamPeriod = 5 * time.Second
	// minCallsForStream is the number of calls per streamPeriod at which the client switches from
	// unary calls to one shared gRPC stream; see [combinedStream].
	minCallsForStream = 16
	// maxCombinedKeys keeps large reads off the gRPC stream that calls share ([combinedStream]). A
	// range request that can return more keys than this is sent as a unary call.
	maxCombinedKeys = 16
)

// connection is a gRPC connection that sends frequent calls of the service KV together on one
// [combinedStream]. A call never waits for this stream to open: while there is no stream, the call
// is sent as a unary call. If the server or a proxy does not support the method Combined, all calls
// are unary calls.
type connection struct {
	*grpc.ClientConn
	session *session
	running sync.WaitGroup
	attempt atomic.Pointer[dialAttempt] // the last one, or nil
	// isPostponed is true if the last call of the dialer has made no attempt.
	isPostponed atomic.Bool

	// stream is the gRPC stream on which new calls are sent, several in one message. It is nil
	// while calls are rare, and each call is then sent as a unary call.
	stream atomic.Pointer[combinedStream]
	// calls counts the calls that could use a [combinedStream], and is reset after each
	// streamPeriod. Such a stream is opened when the count reaches minCallsForStream.
	calls atomic.Int64
	// largeRead is true if the last read returned a large value. The next read then uses a unary
	// call instead of the shared [combinedStream], to avoid extra copies of the value.
	largeRead atomic.Bool

	// mu guards the following fields, and the replacement of stream.
	mu     sync.Mutex
	period *time.Timer // nil between periods
	closed bool
}

// Invoke implements [grpc.ClientConnInterface]. If possible, it batches the call with others on the
// shared [combinedStream].
func (c *connection) Invoke(ctx context.Context, method string, request, response any, opts ...grpc.CallOption) error {
	kind := extension.CombinedKinds[method]
	message := request.(proto.Message)
	// Only deletions and transactions are batched here. The code for puts and reads has its own
	// encoders, and calls [connection.combine] directly.
	combinable := kind == extension.KindDeleteRange || kind == extension.KindTxn
	if combinable && proto.Size(message) <= extension.MaxItemBytes {
		encode := func(b []byte) []byte {
			b, _ = proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(b, message) // only text fields can fail, and it has none
			return b
		}
		decode := func(b []byte) bool { return proto.Unmarshal(b, response.(proto.Message)) == nil }
		err := c.combine(ctx, kind, encode, decode, opts)
		if !errors.Is(err, errNotSent) {
			return err
		}
	}
	return c.ClientConn.Invoke(ctx, method, request, response, opts...)
}

// combine makes one call over the shared [combinedStream], and waits for the response. If it
// returns errNotSent, make a normal unary call instead. All options except [grpc.Peer] are ignored.
//
// The encode callback appends the request to a buffer. The decode callback parses the response and
// reports success; it must not keep the bytes.
func (c *connection) combine(
	ctx context.Context, kind extension.ItemKind, encode func([]byte) []byte, decode func([]byte) bool, opts []grpc.CallOption,
) error {
	caller := withoutTimeout(ctx)
	// All calls on the shared stream have the same gRPC headers. A call that needs its own headers
	// must be sent as a unary call.
	_, hasMetadata := metadata.FromOutgoingContext(caller)
	needsOwnHeaders := hasMetadata || wire.HasStatedFields(kv.AuthorOf(caller))
	if needsOwnHeaders || caller.Err() != nil {
		return errNotSent
	}
	s := c.currentStream()
	if s == nil {
		return errNotSent
	}
	err := s.call(ctx, kind, encode, decode)
	if !errors.Is(err, errNotSent) {
		setPeer(opts, s.peer)
	}
	return err
}

// setPeer serves the option [grpc.Peer] of a call.
func setPeer(opts []grpc.CallOption, p *peer.Peer) {
	for _, o := range opts {
		if o, ok := o.(grpc.PeerCallOption); ok {
			*o.PeerAddr = *p
		}
	}
}

// expectsSmallResult reports whether the response to r is probably small enough to share a
// [combinedStream] with other calls.
func (c *connection) expectsSmallResult(r *kv.Range) bool {
	oneKey := len(r.End) == 0
	fewKeys := r.Limit > 0 && r.Limit <= maxCombinedKeys
	if !oneKey && !fewKeys {
		return false
	}
	return !c.largeRead.Load()
}

// observeRead records whether a read has returned a large value. If so, the next read uses a unary
// call instead of the shared [combinedStream], to avoid extra copies of the value.
func (c *connection) observeRead(result []kv.KeyValue) {
	if len(result) == 0 {
		return
	}
	large := len(result[0].Value) > extension.MaxBatchBytes
	if large != c.largeRead.Load() {
		c.largeRead.Store(large)
	}
}

// hasStream reports whether calls share a stream that still works.
func (c *connection) hasStream() bool {
	s := c.stream.Load()
	return s != nil && !s.spent.Load()
}

// currentStream returns the gRPC stream that many calls share, or nil if the call must be sent as a
// unary call. It also counts the calls, and opens such a stream in the background once they are
// frequent.
func (c *connection) currentStream() *combinedStream {
	calls := c.calls.Add(1)
	s := c.stream.Load()
	if s != nil && s.credentials == c.session.current() && !s.spent.Load() {
		return s
	}
	// While no stream is open, most calls can skip the mutex. Only two calls per streamPeriod need
	// it: the first starts the period's timer, and call number minCallsForStream opens the stream.
	if s == nil && calls != 1 && calls != minCallsForStream {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
	case s != nil: // the stream is spent, or has sent an old token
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

// endPeriod runs once per streamPeriod. If calls are still frequent, it replaces the gRPC stream
// that they share with a new one. Otherwise it closes that stream.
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
	old := c.stream.Swap(s)
	if old != nil {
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
