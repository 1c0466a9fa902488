package client

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

const (
	// streamPeriod is the lifetime of a reusable stream. It is short because proxies can close
	// streams that stay open for a long time.
	streamPeriod = 5 * time.Second
	// A connection opens reusable streams only after minCallsForStreams calls in one streamPeriod.
	minCallsForStreams = 16
	// maxStreams is the maximum number of reusable streams per connection. HTTP/2 proxies usually allow at least 100
	// streams, and the other calls need some of them.
	maxStreams = 64
)

// connection is a gRPC connection that sends frequent calls of the service KV on reusable streams; see
// api/kvstream.proto. A stream carries one call at a time. A call never waits for a stream: if no stream is idle, the
// call is a unary call. With a server or proxy without the service KVStream, all calls are unary calls.
type connection struct {
	*grpc.ClientConn
	session *session
	opening sync.WaitGroup

	mu     sync.Mutex
	pool   *streamPool // nil until the first call of a period
	closed bool
}

// streamPool contains the reusable streams that were opened during one streamPeriod. The mutex of
// the connection guards its fields.
type streamPool struct {
	end         *time.Timer
	credentials *map[string]string       // the streams have sent this token
	idle        map[string][]*callStream // by the name of the unary method
	unaryCalls  int
	// streams is the number of streams in this pool. It includes idle and busy streams, streams
	// that are being opened, and streams that the server has rejected.
	streams int
	// accepted is true after the server has accepted a stream of this pool. Until then, the pool
	// opens only one stream.
	accepted bool
}

// callStream is a reusable stream.
type callStream struct {
	grpc.ClientStream
	close  context.CancelFunc
	pool   *streamPool
	method string // name of the unary method
	peer   *peer.Peer
}

// Invoke implements [grpc.ClientConnInterface]. For calls on a stream, it supports only the option [grpc.Peer].
func (c *connection) Invoke(ctx context.Context, method string, request, response any, opts ...grpc.CallOption) error {
	s := c.take(ctx, method)
	if s == nil {
		return c.ClientConn.Invoke(ctx, method, request, response, opts...)
	}
	detach := context.AfterFunc(ctx, s.close) // the server then cancels the call
	err := s.SendMsg(request)
	sent := !errors.Is(err, io.EOF) // otherwise, the stream had ended before
	if err == nil {
		err = s.RecvMsg(response)
	}
	canceled := !detach()
	c.put(s, err == nil && !canceled)
	if !sent {
		return c.ClientConn.Invoke(ctx, method, request, response, opts...)
	}
	for _, o := range opts {
		if o, ok := o.(grpc.PeerCallOption); ok {
			*o.PeerAddr = *s.peer
		}
	}
	switch {
	case err != nil && canceled:
		return status.FromContextError(ctx.Err()).Err()
	case errors.Is(err, io.EOF):
		return status.Error(codes.Unavailable, "the server has ended the stream without a response")
	}
	return err
}

// take returns an idle stream for a gRPC method, or nil. If calls are frequent and no stream is
// idle, take opens a stream in the background.
func (c *connection) take(ctx context.Context, method string) *callStream {
	if _, ok := extension.KVStreamMethods[method]; !ok || ctx.Err() != nil {
		return nil
	}
	if _, ok := metadata.FromOutgoingContext(ctx); ok || wire.HasStatedFields(kv.AuthorOf(ctx)) {
		return nil // the call needs its own headers
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	p := c.currentPool()
	if idle := p.idle[method]; len(idle) > 0 {
		p.idle[method] = idle[:len(idle)-1]
		return idle[len(idle)-1]
	}
	p.unaryCalls++
	if p.unaryCalls > minCallsForStreams && (p.streams == 0 || p.accepted && p.streams < maxStreams) {
		p.streams++
		c.opening.Go(func() { c.open(p, method) })
	}
	return nil
}

// currentPool returns the pool for a new call. The caller holds c.mu.
func (c *connection) currentPool() *streamPool {
	credentials := c.session.current()
	if c.pool != nil && c.pool.credentials == credentials {
		return c.pool
	}
	c.closePool()
	p := &streamPool{credentials: credentials, idle: map[string][]*callStream{}}
	p.end = time.AfterFunc(streamPeriod, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.pool == p {
			c.closePool()
		}
	})
	c.pool = p
	return p
}

// closePool closes the idle streams. Busy streams are closed after their call. The caller holds c.mu.
func (c *connection) closePool() {
	if c.pool == nil {
		return
	}
	c.pool.end.Stop()
	for _, idle := range c.pool.idle {
		for _, s := range idle {
			s.close()
		}
	}
	c.pool = nil
}

// open opens a reusable stream for a gRPC method, and adds it to p if the server accepts it.
func (c *connection) open(p *streamPool, method string) {
	ctx, cancel := context.WithCancel(context.Background())
	timeout := time.AfterFunc(streamPeriod, cancel)
	stream, err := c.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, extension.KVStreamMethods[method])
	var header metadata.MD // stays nil if the server rejects the stream
	if err == nil {
		header, _ = stream.Header()
	}
	if !timeout.Stop() || header == nil {
		cancel()
		return
	}
	s := &callStream{ClientStream: stream, close: cancel, pool: p, method: method}
	s.peer, _ = peer.FromContext(stream.Context())
	c.put(s, true)
}

// put returns a stream to its pool, or closes the stream if it is unusable or its pool has expired.
func (c *connection) put(s *callStream, usable bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := s.pool; usable && p == c.pool {
		p.idle[s.method], p.accepted = append(p.idle[s.method], s), true
		return
	}
	s.pool.streams--
	s.close()
}

// Close closes the connection. All calls on it fail.
func (c *connection) Close() error {
	c.mu.Lock()
	c.closed = true
	c.closePool()
	c.mu.Unlock()
	defer c.opening.Wait()
	return c.ClientConn.Close()
}
