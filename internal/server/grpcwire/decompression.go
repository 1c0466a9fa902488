package grpcwire

import (
	"context"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/etcdapi/kvstream"
	"github.com/concord-kv/concord/internal/api/grpcwrap"
	"github.com/concord-kv/concord/internal/server/limits"
)

// Decompression decompresses requests within their calls. gRPC would do it without knowing the
// caller or the free memory. A message above [limits.SmallMessage], before or after decompression,
// needs valid credentials and waits for memory.
type Decompression struct {
	// Codec is the codec of the server; see [NewCodec].
	Codec encoding.CodecV2
	// MaxBytes is the maximum size of a decompressed message.
	MaxBytes int64
	Callers  Callers
	Limits   *limits.Limits
}

// Registrar wraps s, which is a server with the option [KeepCompressed].
func (d *Decompression) Registrar(s grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return grpcwrap.Wrap(s, d.wrapUnary, d.wrapStream)
}

func (d *Decompression) wrapUnary(service string, m *grpc.MethodDesc) {
	handle := m.Handler
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (any, error) {
		if requestEncoding(ctx) == encoding.Identity {
			return handle(srv, ctx, func(v any) error { return d.receivePlain(decode, v) }, by)
		}
		call, err := d.begin(ctx, decode, !limits.WaitsForOthers(service, m.MethodName))
		if err != nil {
			return nil, err
		}
		defer call.end()
		return handle(srv, ctx, call.receive, by)
	}
}

func (d *Decompression) wrapStream(_ string, m *grpc.StreamDesc) {
	handle := m.Handler
	m.Handler = func(srv any, stream grpc.ServerStream) error {
		if requestEncoding(stream.Context()) == encoding.Identity {
			return handle(srv, stream)
		}
		call, err := d.begin(stream.Context(), stream.RecvMsg, m.ClientStreams)
		if err != nil {
			return err
		}
		defer call.end()
		return handle(srv, gzipStream{ServerStream: stream, call: call})
	}
}

// receivePlain decodes the uncompressed request of a unary call into v. gRPC would decode it first,
// and then wait for the end of the stream, holding many times the memory that is counted.
func (d *Decompression) receivePlain(next func(any) error, v any) error {
	var message kvstream.EncodedMessage
	defer message.Free()
	if err := next(&message); err != nil {
		return err
	}
	return d.decode(message.Data, v)
}

func (d *Decompression) decode(data mem.BufferSlice, v any) error {
	if err := d.Codec.Unmarshal(data, v); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

// requestEncoding returns the header grpc-encoding of a call, which its metadata omits. With a
// version of gRPC that lacks the method, gzip messages stay compressed, and the codec rejects them.
func requestEncoding(ctx context.Context) string {
	stream, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ RecvCompress() string })
	if !ok || stream.RecvCompress() == "" {
		return encoding.Identity
	}
	return stream.RecvCompress()
}

// begin starts a call whose requests may be compressed. next receives a message from gRPC.
func (d *Decompression) begin(ctx context.Context, next func(any) error, mayHold bool) (*gzipCall, error) {
	// gRPC would accept each compressor that any package of the process has registered.
	if name := requestEncoding(ctx); name != gzipName {
		return nil, status.Errorf(codes.Unimplemented, "the compression %q is not supported; use gzip or none", name)
	}
	// The limits count responses as the codec encodes them, and would miss a compressed copy.
	if err := grpc.SetSendCompressor(ctx, encoding.Identity); err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	return &gzipCall{Decompression: d, ctx: ctx, next: next, mayHold: mayHold}, nil
}

// gzipCall receives the requests of one call. It holds the memory of a request until the handler
// responds, asks for the next request, or returns.
type gzipCall struct {
	// Set by begin, then read only.
	*Decompression
	ctx  context.Context
	next func(any) error

	mu      sync.Mutex
	release func() // nil if the call holds no memory
	// mayHold is false if the call can last without limit. Package limits then counts the decoded
	// request for its connection, so that other calls do not wait for it. It also becomes false
	// when the handler returns, because a goroutine of the handler may still receive.
	mayHold bool
}

// receive decodes the next request into v. Its errors have the codes that gRPC uses.
func (c *gzipCall) receive(v any) error {
	c.releaseMemory()
	var message kvstream.EncodedMessage
	defer message.Free()
	if err := c.next(&message); err != nil {
		return err
	}
	joined := message.Data.MaterializeToBuffer(mem.NopBufferPool{})
	defer joined.Free()
	compressed := joined.ReadOnlyData()
	if !isGzip(compressed) { // a client decides for each message whether it compresses it
		return c.decode(mem.BufferSlice{joined}, v)
	}
	size := declaredSize(compressed)
	if size > c.MaxBytes {
		return status.Errorf(codes.ResourceExhausted, "grpc: received message after decompression larger than max %d", c.MaxBytes)
	}
	if size > limits.SmallMessage || len(compressed) > limits.SmallMessage {
		release, err := c.admit(int64(len(compressed)), size)
		if err != nil {
			return err
		}
		defer c.hold(release) // not before, or the response to an earlier request could release it
	}
	data, err := gunzip(compressed)
	if err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to decompress the received message: %v", err)
	}
	return c.decode(mem.BufferSlice{mem.SliceBuffer(data)}, v)
}

func (c *gzipCall) admit(compressed, decompressed int64) (release func(), err error) {
	if c.Callers.AuthEnabled() {
		if err := c.Callers.Check(c.ctx); err != nil {
			return nil, err
		}
	}
	return c.Limits.ReserveDecompressed(c.ctx, compressed, decompressed)
}

func (c *gzipCall) hold(release func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mayHold {
		release()
		return
	}
	c.release = release
}

func (c *gzipCall) releaseMemory() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.release != nil {
		c.release()
		c.release = nil
	}
}

func (c *gzipCall) end() {
	c.mu.Lock()
	c.mayHold = false
	c.mu.Unlock()
	c.releaseMemory()
}

type gzipStream struct {
	grpc.ServerStream
	call *gzipCall
}

func (s gzipStream) RecvMsg(m any) error { return s.call.receive(m) }

func (s gzipStream) SendMsg(m any) error {
	s.call.releaseMemory()
	return s.ServerStream.SendMsg(m)
}
