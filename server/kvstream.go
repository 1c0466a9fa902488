package server

import (
	"context"
	"errors"
	"io"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// The server offers the gRPC service KVStream only if [Config.Streams] is at least
// minStreamsForKVStream. Open KVStream streams count towards that limit. With a low limit, other
// calls on the same connection might have to wait for a free stream.
const minStreamsForKVStream = 256

// kvStreams serves the gRPC service KVStream (api/kvstream.proto). It passes each request to the
// handler of the matching unary etcd method, including its rate limit, permission check, metrics
// and tracing.
type kvStreams struct {
	next     grpc.ServiceRegistrar
	codec    encoding.CodecV2
	limits   *limits
	stopping context.Context
}

func (s *Server) withKVStream(g grpc.ServiceRegistrar, codec encoding.CodecV2) grpc.ServiceRegistrar {
	if s.cfg.Streams < minStreamsForKVStream {
		return g
	}
	return &kvStreams{g, codec, s.limits, s.gate.Stopping()}
}

func (k *kvStreams) RegisterService(desc *grpc.ServiceDesc, impl any) {
	k.next.RegisterService(desc, impl)
	streams := grpc.ServiceDesc{ServiceName: extension.KVStream, HandlerType: desc.HandlerType, Metadata: "kvstream.proto"}
	for _, m := range desc.Methods {
		if name, ok := extension.KVStreamMethods["/"+desc.ServiceName+"/"+m.MethodName]; ok {
			streams.Streams = append(streams.Streams, grpc.StreamDesc{
				StreamName: m.MethodName, ClientStreams: true, ServerStreams: true,
				Handler: func(srv any, stream grpc.ServerStream) error { return k.serve(name, srv, m.Handler, stream) },
			})
		}
	}
	if len(streams.Streams) > 0 {
		k.next.RegisterService(&streams, impl)
	}
}

// serve serves one stream of the gRPC service KVStream. Clients use such a stream instead of unary
// calls, so the stream does not count towards [ClientLimits.Streams].
func (k *kvStreams) serve(name string, srv any, handle grpc.MethodHandler, stream grpc.ServerStream) error {
	if !k.limits.open.admit(k.limits.open.connOf(stream.Context())) {
		return etcdapi.StatusOf(kv.ErrTooManyStreams)
	}
	if err := stream.SendHeader(nil); err != nil {
		return err
	}
	stream = k.limits.withQueueLimit(stream)
	return k.limits.serveStream(name, func(limited grpc.ServerStream) error {
		s := &kvStream{kvStreams: k, srv: srv, handle: handle, requests: stream, responses: limited}
		done := make(chan error, 1)
		k.limits.streamHandlers.Go(func() { done <- s.answerAll() })
		select {
		case err := <-done:
			return err
		case <-limited.Context().Done():
			return status.FromContextError(limited.Context().Err()).Err()
		case <-k.stopping.Done():
			return s.stop()
		}
	}, stream, 0)
}

type kvStream struct {
	*kvStreams
	srv    any
	handle grpc.MethodHandler
	// The fields requests and responses wrap the same gRPC stream. The field requests does not
	// apply the rate limit, because the function handle applies it.
	requests, responses grpc.ServerStream

	// The mutex busy guards the field end, and is locked while a request is executed and answered.
	// The field end is the final status of the stream. After it is set, no request is executed.
	busy sync.Mutex
	end  error
}

func (s *kvStream) answerAll() error {
	var request encodedMessage
	decode := func(v any) error {
		defer request.free() // a large request needs no second copy while it waits
		if err := s.codec.Unmarshal(request.data, v); err != nil {
			return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
		}
		return nil
	}
	for {
		// Receive the request before the handler starts. The latency metrics of the handler must
		// not include the time in which the server waits for the next request.
		if err := s.requests.RecvMsg(&request); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		err := s.answer(decode)
		request.free()
		if err != nil {
			return err
		}
	}
}

func (s *kvStream) answer(decode func(any) error) error {
	s.busy.Lock()
	defer s.busy.Unlock()
	if s.end != nil {
		return s.end
	}
	var response any
	if response, s.end = s.handle(s.srv, s.responses.Context(), decode, nil); s.end == nil {
		s.end = s.responses.SendMsg(response)
	}
	return s.end
}

// stop waits for the request in progress and returns the status of the stream. With the status
// ErrGRPCStopped, a client knows that its last request was not executed.
func (s *kvStream) stop() error {
	s.busy.Lock()
	defer s.busy.Unlock()
	if s.end == nil {
		s.end = rpctypes.ErrGRPCStopped
	}
	return s.end
}
