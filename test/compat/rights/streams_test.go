package rights

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/test/harness/combined"
)

// streamsOf returns the methods of Concord's service KVStream that can replace a method of etcd.
func streamsOf(method string) []string {
	stream, ok := extension.KVStreamMethods[method]
	if !ok {
		return nil
	}
	return []string{stream, extension.CombinedMethod}
}

// callOnStream is like callGRPC, but sends the request through a method of KVStream.
func callOnStream(ctx context.Context, conn *grpc.ClientConn, method string, c *call, token string) string {
	ctx, cancel := context.WithTimeout(withToken(ctx, token), patience)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	if err != nil {
		return resultOf(err)
	}
	if method == extension.CombinedMethod {
		return resultOf(combined.Call(stream, c.method, c.req))
	}
	_ = stream.SendMsg(c.req) // RecvMsg returns the error
	return resultOf(stream.RecvMsg(new(emptypb.Empty)))
}
