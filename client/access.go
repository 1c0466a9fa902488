package client

import (
	"context"

	"github.com/concord-kv/concord/internal/api/wire"
)

// OffboardRequest is the request of [Client.Offboard].
//
// Fields:
//   - Who string: user:NAME, token:NAME, machine:NAME, or a name for all three. It need not exist
//     any more.
//   - Keep []string: Users, tokens and rules that remain, with all that was created with them.
//   - DryRun bool
//   - KeepBefore time.Time: Also keep the credentials that the audit shows as unchanged since this
//     time.
type OffboardRequest = wire.OffboardRequest

// OffboardingStep is one step in the result of [Client.Offboard].
//
// Fields:
//   - Credential string: user:NAME, token:NAME, rule:NAME, issuer:NAME, or an external identity.
//   - Action string: One of: revoke, delete, disable-password, keep, unknown.
//   - Reason string
//   - Root bool: Whether it has the role root.
type OffboardingStep = wire.OffboardingStep

// ExpiredToken is an access token that [Client.ExpiredTokens] lists.
//
// Fields:
//   - ID string
//   - Name string
//   - Creator string
//   - ExpiredAt time.Time
type ExpiredToken = wire.ExpiredToken

// SecretKeys selects the keys whose values are hidden; see [Client.SecretKeys].
//
// Fields:
//   - Prefixes []string
//   - Patterns []string
//   - Excluded []string: The prefixes that the history excludes. They are secret too.
//   - Expression string: A regular expression for all of these, with the flags i and s. Empty
//     without rules.
type SecretKeys = wire.SecretKeys

// SecretKeysChange is the request of [Client.ChangeSecretKeys].
//
// Fields:
//   - Prefixes []string
//   - Patterns []string: Each matches a whole key, or its rest after a slash. * stands for any
//     text.
//   - Remove bool
type SecretKeysChange = wire.SecretKeysChange

// Offboard ends the access of a user, token or machine: it invalidates the credentials of that
// identity, and the credentials that the identity has created. After an error, repeat the call.
func (c *Client) Offboard(ctx context.Context, r OffboardRequest) ([]OffboardingStep, error) {
	out, err := send(ctx, c, &wire.Offboard, r)
	return out.Steps, err
}

// ExpiredTokens returns the access tokens that have expired in the last week.
func (c *Client) ExpiredTokens(ctx context.Context) ([]ExpiredToken, error) {
	out, err := send(ctx, c, &wire.ListExpiredTokens, wire.None{})
	return out.Expired, err
}

// SecretKeys returns the rules that select the secret keys. The command line and the console hide
// the values of such keys.
func (c *Client) SecretKeys(ctx context.Context) (SecretKeys, error) {
	return send(ctx, c, &wire.GetSecretKeys, wire.None{})
}

// ChangeSecretKeys adds or removes rules that mark keys of the store as secret. The command line
// and the web console hide the values of such keys. The result contains all rules after the change.
func (c *Client) ChangeSecretKeys(ctx context.Context, change SecretKeysChange) (SecretKeys, error) {
	return send(ctx, c, &wire.ChangeSecretKeys, change)
}
