package client

import (
	"context"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// The types for external identities.
type (
	Issuers        = wire.Issuers
	Issuer         = wire.Issuer
	IssuerSettings = wire.IssuerSettings
	IssuerRule     = wire.IssuerRule
	RuleSettings   = wire.RuleSettings
	JWTResult      = wire.JWTResult
	ExternalLogin  = wire.ExternalLogin
)

// Issuers returns the trusted OpenID Connect issuers and their rules. The methods that change them return the same.
func (c *Client) Issuers(ctx context.Context) (Issuers, error) {
	all, err := send(ctx, c, &wire.ListIssuers, wire.None{})
	return all, sinceVersion(err, "0.4.0")
}

// SetIssuer adds or replaces an issuer. It needs the role root.
func (c *Client) SetIssuer(ctx context.Context, name string, s IssuerSettings) (Issuers, error) {
	all, err := sendTo(ctx, c, &wire.SetIssuer, name, nil, s)
	return all, sinceVersion(err, "0.4.0")
}

// DeleteIssuer deletes an issuer with its rules, and ends their logins. It needs the role root.
func (c *Client) DeleteIssuer(ctx context.Context, name string) (Issuers, error) {
	return sendTo(ctx, c, &wire.DeleteIssuer, name, nil, wire.None{})
}

// SetIssuerRule adds or replaces a rule. Other conditions or a shorter TTL end its logins.
func (c *Client) SetIssuerRule(ctx context.Context, name string, s RuleSettings) (Issuers, error) {
	return sendTo(ctx, c, &wire.SetIssuerRule, name, nil, s)
}

// DeleteIssuerRule deletes a rule, and ends its logins.
func (c *Client) DeleteIssuerRule(ctx context.Context, name string) (Issuers, error) {
	return sendTo(ctx, c, &wire.DeleteIssuerRule, name, nil, wire.None{})
}

// CanJWT explains whether a JWT can log in, and whether it would have a permission.
func (c *Client) CanJWT(ctx context.Context, jwt string, p kv.Permission) (JWTResult, error) {
	result, err := send(ctx, c, &wire.CheckJWT, wire.JWTQuestion{JWT: jwt, Permission: wire.FromPermission(p)})
	return result, sinceVersion(err, "0.4.0")
}

// BrowserLogin returns a token for a person. An empty issuer selects the only one. visit must send a browser to the address, and
// return the query with which it arrives at redirectURI. That query has the parameter state.
func (c *Client) BrowserLogin(
	ctx context.Context, issuer, redirectURI string, visit func(address, state string) (query string, err error),
) (ExternalLogin, error) {
	started, err := send(ctx, c, &wire.StartBrowserLogin, wire.BrowserLoginStart{Issuer: issuer, RedirectURI: redirectURI})
	if err != nil {
		return ExternalLogin{}, sinceVersion(err, "0.4.0")
	}
	query, err := visit(started.URL, started.State)
	if err != nil {
		return ExternalLogin{}, err
	}
	return send(ctx, c, &wire.FinishBrowserLogin, wire.BrowserLoginEnd{Attempt: started.Attempt, Query: query})
}
