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

// authorStore wraps a store and adds the author, the client that makes the call, to the context of
// each write. The history records this author. [API.authorize] and [authServer.change] add the
// author to administrative calls.
type authorStore struct {
	kv.Store
	auth kv.AuthStore // can be nil
}

func (s authorStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return s.Store.Txn(withAuthor(ctx), t)
}

// Range reads keys.
func (s authorStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.auth != nil && s.auth.Auth().Enabled {
		// Record who makes the call, so that the client's address can be reported if the read is
		// denied.
		ctx = withAuthor(ctx)
	}
	return s.Store.Range(ctx, r)
}
