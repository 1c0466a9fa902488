package etcdapi

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// withAuthor records in ctx who makes a gRPC call, based on the request headers.
func withAuthor(ctx context.Context) context.Context {
	// Keep ctx unchanged for a call inside a KVStream stream. Such a call has no headers of its own, and inherits those of the stream.
	if parsedHeaders(ctx) != nil {
		return ctx
	}
	stated := wire.StatedAuthor(func(name string) []string { return metadata.ValueFromIncomingContext(ctx, name) })
	return kv.WithAuthor(ctx, OriginOf(ctx).Author(stated))
}

// authorStore wraps a store, so that the history can record who has changed a key. It adds a [kv.Author] to the context of each write.
// For administrative calls, see [API.authorize] and [authServer.change].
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
		// Add the client's address, so that it can be reported if the read is denied.
		ctx = withAuthor(ctx)
	}
	return s.Store.Range(ctx, r)
}
