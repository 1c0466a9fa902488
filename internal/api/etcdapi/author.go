package etcdapi

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// withAuthor adds the author of a gRPC call to ctx, based on the request headers. Calls inside a KVStream stream share the headers of
// the stream, so their context is returned unchanged.
func withAuthor(ctx context.Context) context.Context {
	if parsedHeaders(ctx) != nil {
		return ctx
	}
	stated := wire.StatedAuthor(func(name string) []string { return metadata.ValueFromIncomingContext(ctx, name) })
	return kv.WithAuthor(ctx, OriginOf(ctx).Author(stated))
}

// authorStore wraps a store, and adds a [kv.Author] to the context of each call that can change keys.
//
// Watches and lease renewals need no author. For the remaining gRPC calls, [API.authorize] or [authServer.change] adds it.
type authorStore struct {
	kv.Store
	auth kv.AuthStore // can be nil
}

func (s authorStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return s.Store.Txn(withAuthor(ctx), t)
}

// Range reads keys. If authentication is on, it first adds the client's address to ctx, as part of a [kv.Author]. The address is needed
// only to report a denied read.
func (s authorStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.auth != nil && s.auth.Auth().Enabled {
		ctx = withAuthor(ctx)
	}
	return s.Store.Range(ctx, r)
}
