package writepath

import (
	"context"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// clusterAuthor marks a change in the history as made by the cluster itself, rather than by a
// client.
var clusterAuthor = kv.Author{Interface: kv.InterfaceCluster}

// AsCluster returns a context for writes that the history attributes to the cluster itself.
func AsCluster(ctx context.Context) context.Context { return kv.WithAuthor(ctx, clusterAuthor) }

// IsCluster reports whether ctx belongs to a write that the cluster itself has initiated, rather
// than a client.
func IsCluster(ctx context.Context) bool {
	author := kv.AuthorOf(ctx)
	return author != nil && author.Interface == kv.InterfaceCluster
}

// appendTrailers appends metadata to a command: the caller's identity, the details of who made the
// change and why ([kv.Author]), and the trace context.
func (p *Path) appendTrailers(ctx context.Context, c *events.Call, cmd []byte) []byte {
	cmd = machine.AppendCaller(cmd, 0, p.host.Caller(ctx))
	cmd = p.host.Machine.AppendAuthor(cmd, kv.AuthorOf(ctx))
	return c.AppendTrace(cmd)
}
