package client

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// The methods in this file are those of an embedded member, *concord.Node. A program that changes
// from an embedded member to a client then needs to change only the call that creates the store.

// Ready waits until a member can serve linearizable reads. It returns an error if the credentials
// are invalid, or if ctx ends.
func (c *Client) Ready(ctx context.Context) error {
	for {
		_, err := c.Range(ctx, kv.Range{Key: []byte{0}, CountOnly: true})
		if err == nil || errors.Is(err, kv.ErrPermissionDenied) { // the caller may lack the permission for this key
			return nil
		}
		temporary := retry.Temporary(err) || errors.Is(err, kv.ErrClosed) // a member that has stopped can start again
		if c.ctx.Err() != nil || !temporary {
			return err
		}
		if !retry.SleepWhileOpen(ctx, c, c.cfg.MaxBackoff) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// Done returns a channel that is closed by [Client.Close].
func (c *Client) Done() <-chan struct{} { return c.ctx.Done() }

// Err returns nil. It exists for programs that also use an embedded member, which can end with an
// error. A client reconnects after errors, and ends only when it is closed. Use [Client.Ready] to
// test whether the cluster is available.
func (c *Client) Err() error { return nil }
