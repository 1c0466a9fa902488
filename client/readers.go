package client

import (
	"context"
	"errors"
	"net/url"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

var _ kv.ReaderRegistry = (*Client)(nil)

// ReportReader stores or renews the report in which a program states which configuration it reads.
// See [kv.ReaderRegistry].
func (c *Client) ReportReader(ctx context.Context, r kv.ConfigReader) error {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(c.ctx, stop)() // Close ends the wait for a token
	if c.reportTimedOut.Load() && !c.budget.await(ctx) {
		if c.ctx.Err() != nil {
			return errClientClosed
		}
		return unavailable(nothingDone+"the members have not responded to earlier requests", kv.ErrUnavailable, ctx.Err())
	}
	// A late copy of a report is harmless: its revision is older, and a renewal replaces it.
	route := &wire.ReportReader
	err := c.callHTTP(ctx, harmless, route.Method, route.Target("", url.Values{"id": {r.ID}}), r, new(wire.ReaderID))
	c.reportTimedOut.Store(errors.Is(err, ErrNoResponse))
	if err == nil {
		c.members.observeHTTP()
	}
	return err
}

// RemoveReader removes the registration of a program as a reader of configuration keys, which
// [Client.ReportReader] has stored. See [kv.ReaderRegistry].
func (c *Client) RemoveReader(ctx context.Context, id string) error {
	_, err := sendTo(ctx, c, &wire.RemoveReader, "", url.Values{"id": {id}}, wire.None{})
	return err
}

// Readers returns the programs that have reported that they read keys with the prefix. See
// [kv.ReaderRegistry].
func (c *Client) Readers(ctx context.Context, prefix string) ([]kv.ConfigReader, error) {
	res, err := sendTo(ctx, c, &wire.GetReaders, "", queryOf(map[string]string{"prefix": prefix}), wire.None{})
	return res.Readers, err
}
