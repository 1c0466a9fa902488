package gateway

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/gate"
)

// WindowMessages is the maximum number of messages in transit between the JSON gateway and a gRPC
// handler, per stream and direction. Without this limit, gRPC's flow control would allow tens of
// thousands of small messages in transit.
const WindowMessages = 4

// window is the flow control of one stream of the JSON gateway. Each channel is a semaphore
// that counts the messages in transit.
type window struct{ requests, responses chan struct{} }

// enter acquires one slot of a semaphore that limits the messages in transit. It returns false if
// ctx ends first.
func enter(ctx context.Context, messages chan struct{}) bool {
	select {
	case messages <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// leave records that a message was received.
func leave(messages chan struct{}) {
	select {
	case <-messages:
	default:
	}
}

type clientStream struct {
	grpc.ClientStream
	responseSent func()
	window       *window
}

func (g *Gateway) openStream(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	id := gate.ConnOfRequest(ctx)
	if id == 0 {
		return open(ctx, desc, cc, method, opts...)
	}
	w := &window{make(chan struct{}, WindowMessages), make(chan struct{}, WindowMessages)}
	g.windows.Store(id, w) // an HTTP/1 connection has one request at a time
	context.AfterFunc(ctx, func() { g.windows.CompareAndDelete(id, w) })
	s, err := open(ctx, desc, cc, method, opts...)
	if err != nil {
		return nil, err
	}
	return clientStream{s, g.limits.ResponseSentFunc(id), w}, nil
}

// LimitQueues limits how many messages can queue up between the JSON gateway and a gRPC handler.
// The server must wrap every stream with it.
func (g *Gateway) LimitQueues(stream grpc.ServerStream) grpc.ServerStream {
	if from := etcdapi.OriginOf(stream.Context()); from.Interface == gate.Gateway {
		if w, ok := g.windows.Load(from.Conn); ok {
			return handlerStream{stream, w.(*window)}
		}
	}
	return stream
}

// QueuedRequests returns how many request messages are on their way from the gateway to the gRPC
// handlers, summed over all streams.
func (g *Gateway) QueuedRequests() (n int) {
	for _, w := range g.windows.Range {
		n += len(w.(*window).requests)
	}
	return n
}

func (s clientStream) SendMsg(m any) error {
	if !enter(s.Context(), s.window.requests) {
		return io.EOF // RecvMsg returns the status
	}
	return s.ClientStream.SendMsg(m)
}

// RecvMsg implements [grpc.ClientStream]. The gateway calls it after it has sent the previous
// response to the client.
func (s clientStream) RecvMsg(m any) error {
	s.responseSent()
	defer leave(s.window.responses)
	err := s.ClientStream.RecvMsg(m)
	if err == nil {
		return nil
	}
	if refused, ok := errors.AsType[refusal](context.Cause(s.Context())); ok {
		return refused.error
	}
	return err
}

type handlerStream struct {
	grpc.ServerStream
	window *window
}

func (s handlerStream) SendMsg(m any) error {
	if !enter(s.Context(), s.window.responses) {
		return status.FromContextError(s.Context().Err()).Err()
	}
	return s.ServerStream.SendMsg(m)
}

func (s handlerStream) RecvMsg(m any) error {
	defer leave(s.window.requests)
	return s.ServerStream.RecvMsg(m)
}
