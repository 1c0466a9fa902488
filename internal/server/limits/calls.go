package limits

import (
	"context"
	"path"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/grpcwrap"
	"github.com/concord-kv/concord/kv"
)

// admitMessage counts a message on a stream as a request of the caller s, and blocks until the
// caller's rate limit allows the request.
func (l *Limits) admitMessage(ctx context.Context, s sender) error {
	s.requests.Add(1)
	if err := l.awaitRate(ctx, s); err != nil {
		return etcdapi.StatusOf(err)
	}
	return nil
}

// unlimitedServices have no rate limit: monitoring must work when the member is overloaded.
var unlimitedServices = map[string]bool{"grpc.health.v1.Health": true}

// LimitCalls returns a registrar that registers services with s, and applies the limits to their
// calls.
func (l *Limits) LimitCalls(s grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return grpcwrap.Wrap(s, l.limitUnary, l.limitStream)
}

func (l *Limits) limitUnary(service string, m *grpc.MethodDesc) {
	if unlimitedServices[service] {
		return
	}
	name := "/" + service + "/" + m.MethodName
	handle, class, isRange := m.Handler, methodClasses[name], name == "/etcdserverpb.KV/Range"
	metered, method := service == "etcdserverpb.KV" || service == "etcdserverpb.Lease", m.MethodName
	writes, isProbe := method == "Put" || method == "Txn", strings.HasSuffix(method, "Status") // clients probe without credentials
	l.NoteRight(method, etcdapi.RightOf(name))
	waits, resumes := WaitsForOthers(service, method), resumingMethods[name]
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (any, error) {
		client := etcdapi.ClientOf(ctx)
		s := l.identify(ctx, client)
		s.class = class
		s.resumes = resumes && client.Interface == gate.GRPC
		account := l.assign(s)
		// Wait for the rate limit before decoding the request, so that a large write holds no
		// memory while it waits. The exception is a Range from a caller whose token has its own
		// rate limit.
		if isRange && l.hasOwnRate(s) {
			// Apply the rate limit after decoding, because a Range that only counts a single key is
			// limited separately from other reads.
			decode = l.admitDecoded(ctx, s, decode)
		} else if _, err := l.admitRequest(ctx, s); err != nil {
			return nil, etcdapi.StatusOf(err)
		}
		if writes && client.Interface != gate.Gateway {
			decode = s.countDecoded(decode)
		}
		if waits {
			defer account.beginLasting()()
			decode = l.countKept(ctx, decode, smallRequest)
		}
		began := l.clock()
		response, err := handle(srv, ctx, decode, by)
		if metered && client.Interface != gate.Gateway { // MeterHTTP includes the conversion to JSON
			bytes := dataBytes(response)
			l.charge(s, method, l.clock()-began, bytes)
			l.checkReceiveLimit(ctx, s, bytes)
		}
		if err != nil && !isProbe {
			l.failedCall(ctx, method, client, err)
		}
		return response, err
	}
}

func (l *Limits) hasOwnRate(s sender) bool {
	own, _ := l.limitsOf(s)
	return own.Rate > 0
}

// admitDecoded wraps a request decoder, so that the rate limit is checked after decoding. Use it if
// the content of the request determines which limit applies.
func (l *Limits) admitDecoded(ctx context.Context, s sender, decode func(any) error) func(any) error {
	return func(request any) error {
		invalid := decode(request)
		if _, err := l.admitRequest(ctx, s.of(request)); err != nil {
			return etcdapi.StatusOf(err)
		}
		return invalid
	}
}

func (l *Limits) limitStream(service string, m *grpc.StreamDesc) {
	handle, name := m.Handler, "/"+service+"/"+m.StreamName
	l.NoteRight(m.StreamName, etcdapi.RightOf(name))
	m.Handler = func(srv any, stream grpc.ServerStream) error {
		// A refusal ends the stream with all its watches or leases, whose requests are never large.
		stream = keepingStream{ServerStream: stream, receive: l.countKept(stream.Context(), stream.RecvMsg, LargeMessage)}
		return l.openStream(name, func(s grpc.ServerStream) error { return handle(srv, s) }, stream)
	}
}

func (l *Limits) openStream(name string, serve func(grpc.ServerStream) error, stream grpc.ServerStream) error {
	client := etcdapi.ClientOf(stream.Context())
	s := l.identify(stream.Context(), client)
	s.class = methodClasses[name]
	s.resumes = resumingMethods[name] && client.Interface == gate.GRPC
	if _, err := l.admitRequest(stream.Context(), s); err != nil {
		return etcdapi.StatusOf(err)
	}
	account := l.assign(s)
	isLasting := name != pb.Lease_LeaseKeepAlive_FullMethodName
	if isLasting {
		defer account.beginLasting()()
	}
	err := l.awaitStream(stream.Context(), account, s, isLasting)
	if err == nil {
		err = l.addStream(s)
	}
	if err != nil && stream.Context().Err() == nil {
		err = l.reject(s, err)
	}
	if err != nil {
		return etcdapi.StatusOf(err)
	}
	defer s.streams.Add(-1)
	if err = l.serveStream(stream.Context(), name, serve, l.LimitQueues(stream), s); err != nil {
		l.failedCall(stream.Context(), path.Base(name), client, err)
	}
	return err
}

// awaitStream applies the rule for the memory of clients to a new stream, which is already counted.
func (l *Limits) awaitStream(ctx context.Context, c *Account, s sender, isLasting bool) error {
	isGRPC := c != nil && s.from.Interface == gate.GRPC
	switch {
	case isGRPC && isLasting && c.mayExceedShare(true):
		return nil
	case isGRPC && !isLasting && c.mayRenew():
		return nil
	}
	return l.awaitShare(ctx, c, 0, kv.ErrTooManyStreams)
}

// ServeCalls serves a stream of [extension.CombinedMethod], which carries many unary calls. The
// stream does not count towards Config.Streams.
//
// The callback must receive only on its first argument, and send only on its second.
func (l *Limits) ServeCalls(stream grpc.ServerStream, serve func(requests, responses grpc.ServerStream) error) error {
	client := etcdapi.ClientOf(stream.Context())
	s := l.identify(stream.Context(), client)
	// The stream does not wait, because its client can send the calls separately.
	c := l.assign(s)
	if c != nil && !c.mayExceedShare(true) && !c.fits(0) {
		l.limitReached("memory", l.open.budget.Load())
		return etcdapi.StatusOf(l.reject(s, kv.ErrOverloaded))
	}
	defer c.beginLasting()()
	if err := stream.SendHeader(nil); err != nil {
		return err
	}
	stream = l.LimitQueues(stream)
	ctx := etcdapi.WithParsedHeaders(stream.Context())
	// Receive on the original stream, which has no rate limit, because each call that it carries is
	// limited separately. Send on the wrapped stream, which detects a client that stops reading.
	return l.serveStream(ctx, extension.CombinedMethod, func(limited grpc.ServerStream) error { return serve(stream, limited) }, stream, s)
}

// endsWithContext lists the gRPC methods whose handlers return as soon as their context is
// canceled. Waiting for any other handler is unsafe, because it can be stuck in SendMsg.
var endsWithContext = map[string]bool{
	"/etcdserverpb.Watch/Watch":          true,
	"/etcdserverpb.Lease/LeaseKeepAlive": true,
	extension.CombinedMethod:             true,
}

// serveStream runs the handler of a stream, and cancels it if the client stops reading responses.
func (l *Limits) serveStream(
	ctx context.Context, name string, serve func(grpc.ServerStream) error, stream grpc.ServerStream, from sender,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s := &limitedStream{ServerStream: stream, ctx: ctx, limits: l, from: from, metered: name != extension.CombinedMethod}
	s.pendingWrite.abort = func() { cancel(kv.ErrSlowReader) }
	defer l.slowReaders.add(&s.pendingWrite)()
	var err error
	if endsWithContext[name] {
		err = serve(s)
	} else {
		done := make(chan error, 1)
		l.streamHandlers.Go(func() { done <- serve(s) })
		select {
		case err = <-done:
		case <-ctx.Done():
			if context.Cause(ctx) != error(kv.ErrSlowReader) {
				err = <-done // the client ended the stream, so every send fails
			}
		}
	}
	if context.Cause(ctx) == error(kv.ErrSlowReader) {
		l.limitReached("slow reader", int64(l.cfg.SlowReader))
		l.log.Info("closed a response stream: the client does not read the responses",
			"method", name, "caller", from.name, "remote", addressOfPeer(etcdapi.OriginOf(ctx).Addr))
		return etcdapi.StatusOf(kv.ErrSlowReader)
	}
	return err
}

type limitedStream struct {
	grpc.ServerStream
	ctx          context.Context
	limits       *Limits
	from         sender
	pendingWrite pendingWrite
	metered      bool // false if each call's handler, not the stream, adds responses to the caller's cost
	// receivedFirst is true after the first message of the stream has arrived. That message does
	// not count towards the rate limit, because the opening of the stream was already counted as a
	// request.
	receivedFirst bool
}

// Context returns the context of the stream, which also ends if the client does not read the
// responses.
func (s *limitedStream) Context() context.Context { return s.ctx }

func (s *limitedStream) SendMsg(m any) error {
	if s.metered {
		s.from.bytes.Add(dataBytes(m))
	}
	s.limits.slowReaders.begin(&s.pendingWrite)
	err := s.ServerStream.SendMsg(m)
	s.pendingWrite.end()
	return err
}

// RecvMsg implements [grpc.ServerStream]. It delays messages above the rate
// limit, because each message on a stream is a request.
func (s *limitedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if !s.receivedFirst {
		s.receivedFirst = true
		return nil
	}
	return s.limits.admitMessage(s.ctx, s.from.of(m))
}
