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
// ctx ends. A call of the JSON gateway also counts itself. A request of more than refusable bytes
// is refused if it does not fit.
func (l *Limits) countKept(ctx context.Context, decode func(any) error, refusable int64) func(any) error {
	from := etcdapi.OriginOf(ctx)
	account, copies := l.open.get(from.Conn), int64(RequestCopies)
	if account == nil {
		return decode
	}
	if from.Interface == gate.Gateway {
		copies = gatewayCopies
		context.AfterFunc(ctx, account.count(gatewayCallMemory))
	}
	forget := func() {}
	return func(request any) error {
		if err := decode(request); err != nil {
			return err
		}
		forget()
		message, _ := request.(proto.Message)
		switch size := int64(proto.Size(message)); {
		case size > refusable:
			remove, err := account.charge(copies * size)
			if err != nil {
				return etcdapi.StatusOf(err)
			}
			forget = atEnd(ctx, remove)
		case size > smallRequest:
			forget = atEnd(ctx, account.count(copies*size))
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

// atEnd calls f once: when ctx ends, or when early is called.
func atEnd(ctx context.Context, f func()) (early func()) {
	stop := context.AfterFunc(ctx, f)
	return func() {
		if stop() {
			f()
		}
	}
}

// keepingStream is a stream whose requests pass through [Limits.countKept].
type keepingStream struct {
	grpc.ServerStream
	receive func(any) error
}

func (s keepingStream) RecvMsg(m any) error { return s.receive(m) }
