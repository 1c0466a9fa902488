package etcdapi

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// withAuthor adds the author of a gRPC call to its context. All calls on a stream of the
// service KVStream have the headers of this stream.
func withAuthor(ctx context.Context) context.Context {
	if parsedHeaders(ctx) != nil {
		return ctx
	}
	stated := wire.StatedAuthor(func(name string) []string { return metadata.ValueFromIncomingContext(ctx, name) })
	return kv.WithAuthor(ctx, OriginOf(ctx).Author(stated))
}

// authorStore adds the author to the calls that can change keys. The other methods of the API receive it from
// [API.authorize] or [authServer.change]. Watches and lease renewals need none.
type authorStore struct {
	kv.Store
	auth kv.AuthStore // can be nil
}

func (s authorStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return s.Store.Txn(withAuthor(ctx), t)
}

// Range needs the author only for the address in the event of a denied read.
func (s authorStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.auth != nil && s.auth.Auth().Enabled {
		ctx = withAuthor(ctx)
	}
	return s.Store.Range(ctx, r)
}
