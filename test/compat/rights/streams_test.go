package rights

import (
	"context"

	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/test/harness/combined"
)

// isCombinable reports whether Concord's method KVStream.Combined can carry a method of etcd.
func isCombinable(method string) bool {
	_, ok := extension.CombinedKinds[method]
	return ok
}

// callCombined is like callGRPC, but sends the request through KVStream.Combined.
func callCombined(ctx context.Context, conn *grpc.ClientConn, c *call, token string) string {
	ctx, cancel := context.WithTimeout(withToken(ctx, token), patience)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, extension.CombinedMethod)
	if err != nil {
		return resultOf(err)
	}
	return resultOf(combined.Call(stream, c.method, c.req))
}
