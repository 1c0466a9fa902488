package client

import (
	"context"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

var _ kv.AccessTokenStore = (*Client)(nil)

// CreateToken implements [kv.AccessTokenStore]. If the outcome of a call is unknown, repeat it with
// the same ID. The error [kv.ErrTokenExists] then means that the first call created the token.
func (c *Client) CreateToken(ctx context.Context, t kv.NewAccessToken) (kv.AccessToken, kv.Header, error) {
	if err := checkNewToken(&t); err != nil {
		return kv.AccessToken{}, kv.Header{}, err
	}
	created, err := send(ctx, c, &wire.CreateToken, wire.FromNewToken(&t))
	if err != nil {
		return kv.AccessToken{}, kv.Header{}, err
	}
	token, err := wire.ToToken(&created.Token, created.Time)
	return token, wire.ToHeader(created.Header), err
}

// checkNewToken rejects invalid values that the JSON request cannot express. The server would never
// see them, so the client must check. The errors are the same as from an embedded member.
func checkNewToken(t *kv.NewAccessToken) error {
	switch {
	case t.TTL < 0:
		return kv.ErrInvalidTTL
	case t.TTL > kv.MaxTTL:
		return kv.ErrTTLTooLarge
	}
	for _, p := range t.Permissions {
		if len(p.Key) == 0 {
			return kv.ErrInvalidAuthManagement
		}
		if err := checkAccess(p.Access); err != nil {
			return err
		}
	}
	return nil
}

func checkAccess(a kv.Access) error {
	if a > kv.ReadWriteAccess {
		return kv.Errorf(kv.InvalidArgument, "invalid access %d: must be read, write or both", a)
	}
	return nil
}

func (c *Client) AccessTokens(ctx context.Context) ([]kv.AccessToken, kv.Header, error) {
	list, err := send(ctx, c, &wire.ListTokens, wire.None{})
	if err != nil {
		return nil, kv.Header{}, err
	}
	all := make([]kv.AccessToken, len(list.Tokens))
	for i := range list.Tokens {
		all[i], err = wire.ToToken(&list.Tokens[i], list.Time)
		if err != nil {
			return nil, kv.Header{}, err
		}
	}
	return all, wire.ToHeader(list.Header), nil
}

func (c *Client) RevokeAccessToken(ctx context.Context, id kv.TokenID) (kv.Header, error) {
	revoked, err := c.RevokeTokenByName(ctx, wire.FromTokenID(id))
	return revoked.Header, err
}

// RevokedToken is the result of [Client.RevokeTokenByName].
type RevokedToken struct {
	kv.Header
	// ID is the text that [kv.TokenID.String] returns for the token.
	ID   string
	Name string
}

// RevokeTokenByName is like [Client.RevokeAccessToken], but identifies the token by a text. The
// argument name can be the name of the token, the result of [kv.TokenID.String], or the complete ID
// in hexadecimal.
func (c *Client) RevokeTokenByName(ctx context.Context, name string) (RevokedToken, error) {
	if name == "" {
		return RevokedToken{}, kv.Errorf(kv.InvalidArgument, "the name of the access token is empty")
	}
	r, err := sendTo(ctx, c, &wire.RevokeToken, name, nil, wire.None{})
	return RevokedToken{Header: wire.ToHeader(r.Header), ID: r.ID, Name: r.Name}, err
}

func (c *Client) Can(ctx context.Context, q kv.AccessQuery) (kv.AccessDecision, error) {
	name := "user:" + q.User
	if q.User == "" {
		name = "token:" + wire.FromTokenID(q.Token)
	}
	return c.CanByName(ctx, name, kv.Permission{Access: q.Access, Key: q.Key, End: q.End})
}

// CanByName is like [Client.Can], but selects a user or a token by name. Token names are the same
// as for [Client.RevokeTokenByName]. If a user and a token share a name, write "user:NAME" or
// "token:NAME".
func (c *Client) CanByName(ctx context.Context, name string, p kv.Permission) (kv.AccessDecision, error) {
	if len(p.Key) == 0 {
		return kv.AccessDecision{}, kv.ErrEmptyKey
	}
	if err := checkAccess(p.Access); err != nil {
		return kv.AccessDecision{}, err
	}
	result, err := send(ctx, c, &wire.CheckAccess, wire.AccessQuestion{Who: name, Permission: wire.FromPermission(p)})
	if err != nil {
		return kv.AccessDecision{}, err
	}
	return wire.ToDecision(&result)
}
