package client

import (
	"context"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// The types of [Client.Offboard], [Client.ExpiredTokens] and [Client.SecretKeys].
type (
	OffboardRequest  = wire.OffboardRequest
	OffboardingStep  = wire.OffboardingStep
	ExpiredToken     = wire.ExpiredToken
	SecretKeys       = wire.SecretKeys
	SecretKeysChange = wire.SecretKeysChange
)

// Offboard ends the access of a user, token or machine: it invalidates the credentials of that identity, and the credentials that the
// identity has created. After an error, repeat the call.
func (c *Client) Offboard(ctx context.Context, r OffboardRequest) ([]OffboardingStep, error) {
	out, err := send(ctx, c, &wire.Offboard, r)
	if kv.CodeOf(err) == kv.NotFound { // the route is unknown; a script would take that for "nothing to do"
		return nil, kv.Errorf(kv.Unsupported, "offboarding needs version 0.4.0 on the member; nothing was changed")
	}
	return out.Steps, err
}

// ExpiredTokens returns the access tokens that have expired in the last week.
func (c *Client) ExpiredTokens(ctx context.Context) ([]ExpiredToken, error) {
	out, err := send(ctx, c, &wire.ListExpiredTokens, wire.None{})
	return out.Expired, err
}

// SecretKeys returns the rules that select the secret keys. The command line and the console hide the values of such keys.
func (c *Client) SecretKeys(ctx context.Context) (SecretKeys, error) {
	return send(ctx, c, &wire.GetSecretKeys, wire.None{})
}

// ChangeSecretKeys adds or removes the rules that select the keys whose values the command line and the console hide. It returns all
// such rules after the change.
func (c *Client) ChangeSecretKeys(ctx context.Context, change SecretKeysChange) (SecretKeys, error) {
	return send(ctx, c, &wire.ChangeSecretKeys, change)
}
