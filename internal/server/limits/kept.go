package limits

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// Some calls keep their request for any length of time: those that wait for another client, and
// streams with a single request. Such a request counts as memory of its connection.

// smallRequest is the size of a request that [CallMemory] includes.
const smallRequest = 1 << 10

// WaitsForOthers reports whether a unary method can wait for another client.
func WaitsForOthers(service, method string) bool {
	name := service + "/" + method
	return name == "v3lockpb.Lock/Lock" || name == "v3electionpb.Election/Campaign"
}

// countKept wraps the decoder of a call, so that its request counts until ctx ends.
func (l *Limits) countKept(ctx context.Context, decode func(any) error) func(any) error {
	return func(request any) error {
		if err := decode(request); err != nil {
			return err
		}
		message, _ := request.(proto.Message)
		if size := int64(proto.Size(message)); size > smallRequest {
			memory := l.CallMemory(ctx)
			memory.Add(size)
			context.AfterFunc(ctx, func() { memory.Add(-size) })
		}
		return nil
	}
}

// singleRequestStream is a stream whose request counts until it ends.
type singleRequestStream struct {
	grpc.ServerStream
	receive func(any) error
}

func (s singleRequestStream) RecvMsg(m any) error { return s.receive(m) }
