package grpcwire

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/etcdapi/kvstream"
	"github.com/concord-kv/concord/internal/server/limits"
)

// Receiver receives and decompresses requests within their calls. A message needs valid
// credentials and waits for memory if it is above [StreamWindow], or if it is compressed and above
// [limits.SmallMessage]. Smaller ones are not checked, so that logins work and invalid requests
// get the same errors as in etcd.
type Receiver struct {
	// Codec is the codec of the server; see [NewCodec].
	Codec encoding.CodecV2
	// MaxBytes is the maximum size of a message, before and after decompression.
	MaxBytes int64
	// CheckCaller returns a gRPC status if the call lacks the credentials that the member requires.
	CheckCaller func(context.Context) error
	Limits      *limits.Limits
}

// Registrar wraps s, which is a server with the option [KeepCompressed].
//
// It registers each method as one with a stream of requests. For other methods, gRPC would hold
// the request until the client ends the stream, and would receive a second one without asking.
func (r *Receiver) Registrar(s grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return receiverRegistrar{r, s}
}

type receiverRegistrar struct {
	*Receiver
	next grpc.ServiceRegistrar
}

func (r receiverRegistrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	wrapped := grpc.ServiceDesc{ServiceName: desc.ServiceName, HandlerType: desc.HandlerType, Metadata: desc.Metadata}
	for _, m := range desc.Methods {
		mayHold := !limits.WaitsForOthers(desc.ServiceName, m.MethodName)
		wrapped.Streams = append(wrapped.Streams, r.wrap(desc.ServiceName, asStream(m), mayHold))
	}
	for _, m := range desc.Streams {
		// A stream can wait for its client with a request in hand, so it holds no shared memory.
		wrapped.Streams = append(wrapped.Streams, r.wrap(desc.ServiceName, m, false))
	}
	r.next.RegisterService(&wrapped, impl)
}

func asStream(m grpc.MethodDesc) grpc.StreamDesc {
	return grpc.StreamDesc{StreamName: m.MethodName, Handler: func(srv any, stream grpc.ServerStream) error {
		response, err := m.Handler(srv, stream.Context(), stream.RecvMsg, nil)
		if err != nil {
			return err
		}
		return stream.SendMsg(response)
	}}
}

func (r *Receiver) wrap(service string, m grpc.StreamDesc, mayHold bool) grpc.StreamDesc {
	handle, single := m.Handler, !m.ClientStreams
	isUnary := mayHold || limits.WaitsForOthers(service, m.StreamName)
	kind := limits.KindOf(service, m.StreamName)
	isKeyCall := kind.IsKeyCall() && single && isUnary
	m.ClientStreams = true
	m.Handler = func(srv any, stream grpc.ServerStream) (err error) {
		c := &call{ServerStream: stream, receiver: r, single: single, isUnary: isUnary, kind: kind, mayHold: mayHold}
		if c.gzip, err = usesGzip(stream.Context()); err != nil {
			return err
		}
		p := parserOf(stream.Context())
		if p != nil {
			c.account = p.account
		}
		if p != nil && isKeyCall {
			if err := p.account.CheckKeyCall(stream.Context()); err != nil {
				return err // the call stays in the backlog
			}
		}
		if p != nil && p.internals.countsQueues() {
			c.parser, c.id = p, p.internals.streamID(stream.Context())
			p.setBacklog(c.id, false)
		}
		err = handle(srv, c)
		c.end()
		if c.hasRequest.Load() && c.parser != nil && c.parser.awaitEnd(stream.Context(), c.id) {
			_ = stream.RecvMsg(nil) // returns when gRPC has seen the end too
		}
		return err
	}
	return m
}

// usesGzip checks the header grpc-encoding of a call, which its metadata omits. With a version of
// gRPC that lacks the method, gzip messages stay compressed, and the codec rejects them.
func usesGzip(ctx context.Context) (bool, error) {
	stream, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ RecvCompress() string })
	if !ok {
		return false, nil
	}
	switch name := stream.RecvCompress(); name {
	case "", encoding.Identity:
		return false, nil
	case gzipName:
		// The limits count responses as the codec encodes them, and would miss a compressed copy.
		return true, grpc.SetSendCompressor(ctx, encoding.Identity)
	default: // gRPC accepts each compressor that any package of the process has registered
		return false, status.Errorf(codes.Unimplemented, "the compression %q is not supported; use gzip or none", name)
	}
}

// call receives the requests of one gRPC call. It holds the memory of a request until the handler
// responds, asks for the next request, or returns.
type call struct {
	// Set at the start, then read only.
	grpc.ServerStream
	receiver *Receiver
	parser   *Parser         // nil if the sizes of messages are unknown
	account  *limits.Account // nil if the connection is unknown
	id       uint32
	gzip     bool
	single   bool // the method has exactly one request
	isUnary  bool // the request counts as a call; see [limits.Account.AdmitCall]
	kind     limits.CallKind

	hasRequest atomic.Bool // the handler has received that one request

	mu       sync.Mutex
	releases []func()
	// mayHold is false if the call can keep a request without limit. Package limits then counts it
	// for the connection, so that other calls do not wait for it. It also becomes false when the
	// handler returns, because a goroutine of the handler may still receive.
	mayHold bool
}

// RecvMsg decodes the next request into v. Its errors have the codes that gRPC uses.
func (c *call) RecvMsg(v any) error {
	c.releaseMemory()
	release, arriving, err := c.admitNext()
	if err != nil {
		return err
	}
	if release != nil {
		defer c.hold(release) // not before, or the response to an earlier request could release it
	}
	if c.gzip || c.isUnary || arriving != nil {
		err = c.receiveAndDecode(v, arriving)
	} else {
		err = c.ServerStream.RecvMsg(v)
	}
	if c.single && err == nil {
		c.hasRequest.Store(true)
	}
	if c.single && errors.Is(err, io.EOF) {
		return status.Error(codes.Internal, "the call has no request message")
	}
	return err
}

// admitNext waits until the next message may be received. Until then, flow control stops the
// client after [StreamWindow] bytes. release is nil if the message needs no reservation. arriving
// is not nil if the server can still refuse the message.
func (c *call) admitNext() (release func(), arriving *limits.Source, err error) {
	if c.parser == nil {
		return nil, nil, nil
	}
	ctx, r := c.Context(), c.receiver
	next, err := c.parser.nextMessage(ctx, c.id)
	if err != nil || next.size <= StreamWindow {
		return nil, next.arriving, err
	}
	if err := r.CheckCaller(ctx); err != nil {
		return nil, nil, err
	}
	if next.size > r.MaxBytes {
		return nil, nil, nil // gRPC refuses it by its prefix
	}
	reservation, err := r.Limits.ReserveMessage(ctx, c.parser.account, next.size, next.arriving)
	if err != nil {
		return nil, nil, err
	}
	c.parser.setReservation(c.id, reservation)
	return func() { r.Limits.Requests.Release(reservation) }, nil, nil
}

// receiveEncoded waits until the next message has arrived or is refused. arriving may be nil.
func (c *call) receiveEncoded(arriving *limits.Source) (*kvstream.EncodedMessage, error) {
	message := new(kvstream.EncodedMessage)
	if arriving == nil {
		return message, c.ServerStream.RecvMsg(message)
	}
	// Only the end of the call interrupts RecvMsg, so this goroutine can outlive the handler.
	received := make(chan error, 1)
	c.receiver.Limits.Go(func() { received <- c.ServerStream.RecvMsg(message) })
	select {
	case err := <-received:
		return message, err
	case <-arriving.Refused():
		c.parser.requestRefused(c.id)
		return nil, etcdapi.StatusOf(c.receiver.Limits.RefuseArrival())
	}
}

func (c *call) receiveAndDecode(v any, arriving *limits.Source) error {
	message, err := c.receiveEncoded(arriving)
	if err != nil {
		return err
	}
	defer message.Free()
	if c.gzip {
		return c.decodeGzip(message, v)
	}
	return c.decode(message.Data, v, message.Data.Len() > StreamWindow)
}

func (c *call) decodeGzip(message *kvstream.EncodedMessage, v any) error {
	ctx, r := c.Context(), c.receiver
	joined := message.Data.MaterializeToBuffer(mem.NopBufferPool{})
	defer joined.Free()
	compressed := joined.ReadOnlyData()
	if !isGzip(compressed) { // a client decides for each message whether it compresses it
		return c.decode(mem.BufferSlice{joined}, v, len(compressed) > StreamWindow)
	}
	size := declaredSize(compressed)
	if size > r.MaxBytes {
		return status.Errorf(codes.ResourceExhausted, "grpc: received message after decompression larger than max %d", r.MaxBytes)
	}
	isReserved := false
	if size > limits.SmallMessage || len(compressed) > limits.SmallMessage {
		if err := r.CheckCaller(ctx); err != nil {
			return err
		}
		release, err := r.Limits.ReserveDecompressed(ctx, int64(len(compressed)), size)
		if err != nil {
			return err
		}
		defer c.hold(release)
		isReserved = true
	}
	data, err := gunzip(compressed)
	if err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to decompress the received message: %v", err)
	}
	return c.decode(mem.BufferSlice{mem.SliceBuffer(data)}, v, isReserved)
}

// decode admits a call before it decodes its request. Decoding a flood of refused requests would
// leave no CPU time for the admitted ones. isReserved is true if a pool has counted the request.
func (c *call) decode(data mem.BufferSlice, v any, isReserved bool) error {
	ops := 0
	if _, isTxn := v.(*pb.TxnRequest); isTxn {
		if isReserved { // its reservation covers one copy, which the codec can use too
			joined := data.MaterializeToBuffer(mem.NopBufferPool{})
			defer joined.Free()
			data = mem.BufferSlice{joined}
		}
		ops = countOps(data)
	}
	if c.isUnary && c.account != nil && !isReserved {
		if err := c.admit(int64(data.Len()), ops); err != nil {
			return err
		}
	}
	if ops > 0 {
		release, err := c.receiver.Limits.ReserveOps(c.Context(), ops)
		if err != nil {
			return err
		}
		c.hold(release)
	}
	if err := c.receiver.Codec.Unmarshal(data, v); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

// countOps returns the number of comparisons and operations of an encoded transaction.
func countOps(txn mem.BufferSlice) int {
	joined := txn.MaterializeToBuffer(mem.DefaultBufferPool())
	defer joined.Free()
	return kvstream.CountElements(joined.ReadOnlyData(), joined.Len())
}

// admit holds the memory for a request of size bytes, with ops comparisons and operations.
func (c *call) admit(size int64, ops int) error {
	release, err := c.account.AdmitCall(c.Context(), c.kind, size, ops)
	if err == nil {
		c.hold(release)
	} else if c.parser != nil {
		c.parser.setBacklog(c.id, true)
	}
	return err
}

func (c *call) SendMsg(m any) error {
	c.releaseMemory()
	return c.ServerStream.SendMsg(m)
}

func (c *call) hold(release func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mayHold {
		release()
		return
	}
	c.releases = append(c.releases, release)
}

func (c *call) releaseMemory() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, release := range c.releases {
		release()
	}
	c.releases = nil
}

func (c *call) end() {
	c.mu.Lock()
	c.mayHold = false
	c.mu.Unlock()
	c.releaseMemory()
}
