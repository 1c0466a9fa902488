package client

import (
	"context"
	"net/url"
	"strconv"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

var _ kv.CallerAdmin = (*Client)(nil)

func (c *Client) Callers(ctx context.Context) (kv.CallerReport, error) {
	r, err := send(ctx, c, &wire.ListCallers, wire.None{})
	return wire.ToCallers(r), err
}

func (c *Client) ChangeToken(ctx context.Context, id kv.TokenID, change kv.TokenChange) (kv.AccessToken, kv.Header, error) {
	return c.ChangeTokenByName(ctx, wire.FromTokenID(id), change)
}

// ChangeTokenByName is like [Client.ChangeToken], but identifies the access token by a text: its
// name, the result of [kv.TokenID.String], or its complete ID in hexadecimal.
func (c *Client) ChangeTokenByName(ctx context.Context, name string, change kv.TokenChange) (t kv.AccessToken, h kv.Header, err error) {
	if name == "" {
		return t, h, kv.Errorf(kv.InvalidArgument, "the name of the access token is empty")
	}
	r, err := sendTo(ctx, c, &wire.ChangeToken, name, nil, wire.TokenChange(change))
	if err == nil {
		t, err = wire.ToToken(&r.Token, r.Time)
	}
	return t, wire.ToHeader(r.Header), err
}

func (c *Client) LeaseRules(ctx context.Context) (kv.LeaseRules, error) {
	r, err := send(ctx, c, &wire.GetLeaseRules, wire.None{})
	return kv.LeaseRules(r), err
}

func (c *Client) SetLeaseRules(ctx context.Context, r kv.LeaseRules) error {
	_, err := send(ctx, c, &wire.ChangeLeaseRules, wire.LeaseRulesChange{Protect: &r.Protect})
	return err
}

// LeaseDetails describes a lease; see [kv.LeaseResult].
type LeaseDetails struct {
	ID        kv.LeaseID
	TTL, Left time.Duration
	KeyCount  int
	Creator   string
}

// DescribeLeases is like [Client.Leases], but also returns the TTL, the remaining time, the number
// of keys and the creator of each lease. It needs a Concord server. It reads the leases in pages,
// so the result can lack leases that were granted during the call.
func (c *Client) DescribeLeases(ctx context.Context) (all []LeaseDetails, _ error) {
	query := url.Values{}
	for {
		page, err := sendTo(ctx, c, &wire.ListLeases, "", query, wire.None{})
		if err != nil {
			return nil, err
		}
		for _, l := range page.Leases {
			id, err := strconv.ParseUint(l.ID, 16, 64)
			if err != nil {
				return nil, kv.Errorf(kv.Internal, "the response contains the invalid lease ID %q", l.ID)
			}
			all = append(all, LeaseDetails{
				ID:       kv.LeaseID(id),
				TTL:      time.Duration(l.TTLMillis) * time.Millisecond,
				Left:     time.Duration(l.LeftMillis) * time.Millisecond,
				KeyCount: l.KeyCount,
				Creator:  l.Creator,
			})
		}
		if page.Next == "" {
			return all, nil
		}
		query.Set("start-after", page.Next)
	}
}
