package grpcwire

import (
	"context"

	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/grpcwrap"
)

// Callers decides who may send large messages.
type Callers struct {
	// AuthEnabled reports whether calls need credentials.
	AuthEnabled func() bool
	// Check returns nil if the caller is authenticated, and otherwise an error with a gRPC status.
	Check func(context.Context) error
}

// Registrar wraps s so that gRPC messages larger than [StreamWindow] are received only from authenticated clients.
//
// Small messages are not checked, so that logins work and invalid requests get the same errors as in etcd.
func (c Callers) Registrar(s grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return grpcwrap.Wrap(s, c.wrapUnary, c.wrapStream)
}

// parser returns the [Parser] that can check the sizes of a gRPC call's messages before gRPC reads them. It returns nil if this check
// is unnecessary or impossible.
func (c Callers) parser(ctx context.Context) *Parser {
	if !c.AuthEnabled() {
		return nil
	}
	if p := parserOf(ctx); p != nil && p.internals.countsQueues() {
		return p
	}
	return nil
}

func (c Callers) wrapUnary(_ string, m *grpc.MethodDesc) {
	handle := m.Handler
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (any, error) {
		if p := c.parser(ctx); p != nil && !p.onlySmallRequests() && p.awaitMessage(ctx, 1) {
			if err := c.Check(ctx); err != nil {
				return nil, err
			}
		}
		return handle(srv, ctx, decode, by)
	}
}

func (c Callers) wrapStream(_ string, m *grpc.StreamDesc) {
	handle := m.Handler
	m.Handler = func(srv any, stream grpc.ServerStream) error {
		if p := c.parser(stream.Context()); p != nil && c.Check(stream.Context()) != nil {
			stream = &anonymousStream{ServerStream: stream, conn: p, check: c.Check}
		}
		return handle(srv, stream)
	}
}

// anonymousStream is a stream that was opened without valid credentials.
type anonymousStream struct {
	grpc.ServerStream
	conn     *Parser
	check    func(context.Context) error
	received int64
}

func (s *anonymousStream) RecvMsg(m any) error {
	s.received++
	if s.conn.awaitMessage(s.Context(), s.received) {
		if err := s.check(s.Context()); err != nil {
			return err
		}
	}
	return s.ServerStream.RecvMsg(m)
}

// announcements counts the request messages of one gRPC call. A message counts as soon as its length prefix arrives. Parser.mu guards
// the fields.
type announcements struct {
	count int64
	// next wakes a waiting handler: it is closed when the length prefix of another message arrives, or when the client has finished
	// sending. It is nil if no handler waits.
	next chan struct{}
}

func (a *announcements) wake() {
	if a.next != nil {
		close(a.next)
		a.next = nil
	}
}

// onlySmallRequests reports whether all requests on the connection are known to be small. It returns false if a call has not yet sent
// the length of its first message.
func (i *Parser) onlySmallRequests() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.unannounced == 0 && i.large.Load() == 0
}

// awaitMessage waits until the size of a gRPC call's nth message is known, and reports whether the message is large.
func (i *Parser) awaitMessage(ctx context.Context, n int64) (large bool) {
	stream := i.internals.streamID(ctx)
	for {
		i.mu.Lock()
		c := i.calls[stream]
		if c == nil || c.complete || c.announced.count >= n {
			// Message n can be large only if it is the newest message that has started to arrive. Flow control stops the client in the
			// middle of a large message, so no later one can start.
			large = c != nil && c.large != nil && c.announced.count == n
			i.mu.Unlock()
			return large
		}
		if c.announced.next == nil {
			c.announced.next = make(chan struct{})
		}
		next := c.announced.next
		i.mu.Unlock()
		select {
		case <-next:
		case <-ctx.Done():
			return false
		}
	}
}
