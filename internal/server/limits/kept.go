package limits

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/gate"
)

// Some calls keep a request for any length of time: streams, and those that wait for another
// client. Such a request counts as memory of its connection, and holds no part of a pool.

// smallRequest is the size of a request that [CallMemory] includes.
const smallRequest = 1 << 10

// WaitsForOthers reports whether a unary method can wait for another client.
func WaitsForOthers(service, method string) bool {
	name := service + "/" + method
	return name == "v3lockpb.Lock/Lock" || name == "v3electionpb.Election/Campaign"
}

// countKept wraps the decoder of a call. A request counts until the next one replaces it, or until
// ctx ends. A call of the JSON gateway also counts itself.
func (l *Limits) countKept(ctx context.Context, decode func(any) error) func(any) error {
	from := etcdapi.OriginOf(ctx)
	account, copies := l.open.get(from.Conn), int64(1)
	if account == nil {
		return decode
	}
	if from.Interface == gate.Gateway {
		copies = gatewayCopies
		account.countUntil(ctx, gatewayCallMemory)
	}
	forget := func() {}
	return func(request any) error {
		if err := decode(request); err != nil {
			return err
		}
		forget()
		message, _ := request.(proto.Message)
		if size := int64(proto.Size(message)); size > smallRequest {
			forget = account.countUntil(ctx, copies*size)
		}
		if from.Interface == gate.Gateway && ctx.Err() == nil {
			l.Requests.releaseConn(account) // an HTTP/1 connection has one request at a time
		}
		return nil
	}
}

// gatewayCopies counts the handler's request, and the decoded and encoded one in the gateway.
const gatewayCopies = 3

// gatewayCallMemory is what a call through the JSON gateway needs beyond its HTTP request: both
// ends of a gRPC stream, and the goroutines between them.
const gatewayCallMemory = 64 << 10

// countUntil counts bytes for the connection until ctx ends or forget is called.
func (c *Account) countUntil(ctx context.Context, bytes int64) (forget func()) {
	c.AddQueued(bytes)
	stop := context.AfterFunc(ctx, func() { c.AddQueued(-bytes) })
	return func() {
		if stop() {
			c.AddQueued(-bytes)
		}
	}
}

// keepingStream is a stream whose requests pass through [Limits.countKept].
type keepingStream struct {
	grpc.ServerStream
	receive func(any) error
}

func (s keepingStream) RecvMsg(m any) error { return s.receive(m) }
