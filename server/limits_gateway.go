package server

import (
	"context"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// gatewayMessages is the maximum number of messages in transit between the JSON gateway and a gRPC
// handler, per stream and direction. Without this limit, gRPC's flow control would allow tens of
// thousands of small messages in transit.
const gatewayMessages = 4

// gatewayWindow is the flow control of one stream of the JSON gateway. Each channel is a semaphore
// that counts the messages in transit.
type gatewayWindow struct{ requests, responses chan struct{} }

// enter waits until another message can be sent. It returns false if ctx ends first.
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

type gatewayStream struct {
	grpc.ClientStream
	conn   *conn
	window *gatewayWindow
}

func openGatewayStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	c := httpConn(ctx)
	if c == nil {
		return open(ctx, desc, cc, method, opts...)
	}
	w := &gatewayWindow{make(chan struct{}, gatewayMessages), make(chan struct{}, gatewayMessages)}
	c.gatewayWindow.Store(w)
	s, err := open(ctx, desc, cc, method, opts...)
	if err != nil {
		return nil, err
	}
	return gatewayStream{s, c, w}, nil
}

func (s gatewayStream) SendMsg(m any) error {
	if !enter(s.Context(), s.window.requests) {
		return io.EOF // RecvMsg returns the status
	}
	return s.ClientStream.SendMsg(m)
}

// RecvMsg implements [grpc.ClientStream]. The gateway calls it after it has sent the previous response to the client.
func (s gatewayStream) RecvMsg(m any) error {
	s.conn.afterResponse.run(false)
	defer leave(s.window.responses)
	return s.ClientStream.RecvMsg(m)
}

type gatewayHandlerStream struct {
	grpc.ServerStream
	window *gatewayWindow
}

func (s gatewayHandlerStream) SendMsg(m any) error {
	if !enter(s.Context(), s.window.responses) {
		return status.FromContextError(s.Context().Err()).Err()
	}
	return s.ServerStream.SendMsg(m)
}

func (s gatewayHandlerStream) RecvMsg(m any) error {
	defer leave(s.window.requests)
	return s.ServerStream.RecvMsg(m)
}
