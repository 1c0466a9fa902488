package client

import (
	"cmp"
	"context"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// authorHeaders provides the request headers that tell the server who makes a change. The string is
// the value of [Config.Author].
type authorHeaders string

// of returns the headers for a call, or nil.
func (name authorHeaders) of(ctx context.Context) map[string]string {
	var a kv.Author
	if stated := kv.AuthorOf(ctx); stated != nil {
		a = *stated
	}
	a.Name = cmp.Or(a.Name, string(name))
	return wire.AuthorHeaders(&a)
}

func (name authorHeaders) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	return name.of(ctx), nil
}

func (authorHeaders) RequireTransportSecurity() bool { return false }
