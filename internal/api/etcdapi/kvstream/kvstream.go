// Package kvstream serves the gRPC service KVStream (api/kvstream.proto). It passes each request to
// the handler of the matching unary etcd method, including its rate limit, permission check,
// metrics and tracing.
package kvstream

import (
	"context"
	"path"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/extension"
)

// MinStreams is the recommended minimum for a gRPC server's limit of concurrent streams per
// connection. The KVStream service keeps several streams open. With a lower limit, other calls
// might have to wait for a free stream.
const MinStreams = 256

// Limits lets the server enforce its resource limits, such as the memory per connection, on the
// gRPC streams of this package.
type Limits interface {
	// ServeCalls sends the header of a new stream, and then runs the callback. The callback gets
	// two wrappers of the stream that enforce the server's limits: one for receiving and one for
	// sending.
	//
	// responses.Context() is canceled if the client stops reading.
	ServeCalls(stream grpc.ServerStream, serve func(requests, responses grpc.ServerStream) error) error
	// Go runs f in a goroutine for which the server waits when it stops.
	Go(f func())
	// CallMemory returns the memory account of the client connection that carries a stream. ctx is
	// the context of the stream.
	CallMemory(ctx context.Context) Memory
	// ReserveOps waits until there is memory for a transaction with n comparisons and operations.
	ReserveOps(ctx context.Context, n int) (release func(), err error)
}

// Memory tracks how much memory a connection uses, so that the member can enforce its memory limit.
type Memory interface {
	// ReserveCall reserves memory for a call whose request has requestBytes bytes, and returns the
	// number of reserved bytes. It returns 0 if the server has too little memory left for clients.
	ReserveCall(requestBytes int) int64
	// Add counts bytes, which can be negative.
	Add(bytes int64)
}

type kvStreams struct {
	next     grpc.ServiceRegistrar
	codec    encoding.CodecV2
	limits   Limits
	stopping context.Context
	workers  *workers
}

// Add wraps s, so that registering the gRPC service KV also registers the service KVStream. All
// streams of KVStream end when the given context ends.
//
// codec must be the server's codec. If a message type has a KeepEncoded method, the codec must pass
// the raw bytes to that method instead of decoding them.
func Add(stopping context.Context, s grpc.ServiceRegistrar, codec encoding.CodecV2, l Limits) grpc.ServiceRegistrar {
	return &kvStreams{s, codec, l, stopping, newWorkers(stopping, l.Go)}
}

func (k *kvStreams) RegisterService(desc *grpc.ServiceDesc, impl any) {
	k.next.RegisterService(desc, impl)
	handlers := map[extension.ItemKind]grpc.MethodHandler{}
	for _, m := range desc.Methods {
		if kind, ok := extension.CombinedKinds["/"+desc.ServiceName+"/"+m.MethodName]; ok {
			handlers[kind] = m.Handler
		}
	}
	if len(handlers) == 0 {
		return
	}
	combined := grpc.StreamDesc{
		StreamName: path.Base(extension.CombinedMethod), ClientStreams: true, ServerStreams: true,
		Handler: func(srv any, stream grpc.ServerStream) error { return k.serveCombined(srv, handlers, stream) },
	}
	k.next.RegisterService(&grpc.ServiceDesc{
		ServiceName: extension.KVStream, HandlerType: desc.HandlerType, Metadata: "kvstream.proto", Streams: []grpc.StreamDesc{combined},
	}, impl)
}

// decode decodes a request into v. If this fails, it returns the error that gRPC itself returns for
// a malformed message.
func (k *kvStreams) decode(data mem.BufferSlice, v any) error {
	if err := k.codec.Unmarshal(data, v); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

// EncodedMessage is a received message that is decoded later. The receiver must call Free.
type EncodedMessage struct{ Data mem.BufferSlice }

// Free returns the buffers to gRPC.
func (m *EncodedMessage) Free() {
	m.Data.Free()
	m.Data = nil
}

// KeepEncoded is called by the server's codec instead of decoding.
func (m *EncodedMessage) KeepEncoded(data mem.BufferSlice) {
	data.Ref()
	m.Data = data
}
