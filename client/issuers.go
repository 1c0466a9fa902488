package client

import (
	"context"
	"errors"
	"net/url"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// The types for external identities.
type (
	Issuers        = wire.Issuers
	Issuer         = wire.Issuer
	IssuerSettings = wire.IssuerSettings
	IssuerRule     = wire.IssuerRule
	RuleSettings   = wire.RuleSettings
	IssuerLogin    = wire.IssuerLogin
	IssuerLogins   = wire.IssuerLogins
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

// IssuerLogins returns the current logins of external identities. If who is not empty, it returns only those with this
// ID, email address, or oidc:ISSUER:SUBJECT.
func (c *Client) IssuerLogins(ctx context.Context, who string) (IssuerLogins, error) {
	query := url.Values{}
	if who != "" {
		query.Set("who", who)
	}
	all, err := sendTo(ctx, c, &wire.ListIssuerLogins, "", query, wire.None{})
	return all, sinceVersion(err, "0.5.0")
}

// EndIssuerLogin ends the login with this ID or this token. It sends only the ID. A caller can always end its own login.
// The error for an unknown login wraps [kv.ErrTokenNotFound].
func (c *Client) EndIssuerLogin(ctx context.Context, idOrToken string) (IssuerLogin, error) {
	if id, isToken := trust.LoginID(idOrToken); isToken {
		idOrToken = id.String()
	}
	login, err := sendTo(ctx, c, &wire.EndIssuerLogin, idOrToken, nil, wire.None{})
	if errors.Is(err, kv.ErrTokenNotFound) {
		return login, err
	}
	return login, sinceVersion(err, "0.5.0")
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
