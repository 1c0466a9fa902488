package etcdapi

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// withAuthor records in ctx who makes a gRPC call, based on the request headers.
func withAuthor(ctx context.Context) context.Context {
	// If the request headers were already parsed, ctx already records who makes the call. This is
	// the case for calls that share one gRPC stream (KVStream) and its headers.
	if parsedHeaders(ctx) != nil {
		return ctx
	}
	stated := wire.StatedAuthor(func(name string) []string { return metadata.ValueFromIncomingContext(ctx, name) })
	return kv.WithAuthor(ctx, OriginOf(ctx).Author(stated))
}

// withAddress is [withAuthor] for a read. Only the report of a denied read uses the author, and it
// needs only the address.
func (a *API) withAddress(ctx context.Context) context.Context {
	if a.caps.Auth == nil || !a.caps.Auth.Auth().Enabled || kv.AuthorOf(ctx) != nil {
		return ctx
	}
	return kv.WithAuthor(ctx, OriginOf(ctx).Author(kv.Author{}))
}
