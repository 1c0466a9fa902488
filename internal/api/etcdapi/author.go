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

// authorStore adds the author (see [kv.Author]) to the context of the calls that can change keys. For the other methods of
// the API, [API.authorize] or [authServer.change] adds the author. Watches and lease renewals need no author.
type authorStore struct {
	kv.Store
	auth kv.AuthStore // can be nil
}

func (s authorStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return s.Store.Txn(withAuthor(ctx), t)
}

// Range reads keys. While authentication is on, it first adds the author ([kv.Author]), which contains the client's address, to ctx. If
// the store denies the read for lack of permission, the event that reports the denial takes the address from there. A read needs the
// author for nothing else.
func (s authorStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.auth != nil && s.auth.Auth().Enabled {
		ctx = withAuthor(ctx)
	}
	return s.Store.Range(ctx, r)
}
