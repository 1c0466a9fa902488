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

// Issuers returns the trusted OpenID Connect issuers and their rules. The methods that change issuers or rules return the same list,
// after the change.
func (c *Client) Issuers(ctx context.Context) (Issuers, error) {
	all, err := send(ctx, c, &wire.ListIssuers, wire.None{})
	return all, sinceVersion(err, "0.4.0")
}

// SetIssuer adds or replaces a trusted OpenID Connect issuer. The caller needs the role root.
func (c *Client) SetIssuer(ctx context.Context, name string, s IssuerSettings) (Issuers, error) {
	all, err := sendTo(ctx, c, &wire.SetIssuer, name, nil, s)
	return all, sinceVersion(err, "0.4.0")
}

// DeleteIssuer deletes a trusted OpenID Connect issuer and its login rules, and revokes all logins that these rules have granted. The
// caller needs the role root.
func (c *Client) DeleteIssuer(ctx context.Context, name string) (Issuers, error) {
	return sendTo(ctx, c, &wire.DeleteIssuer, name, nil, wire.None{})
}

// SetIssuerRule adds or replaces a rule that lets identities of an OpenID Connect issuer log in. If the new rule has different
// conditions or a shorter TTL than the old rule, the logins under the old rule are revoked.
func (c *Client) SetIssuerRule(ctx context.Context, name string, s RuleSettings) (Issuers, error) {
	return sendTo(ctx, c, &wire.SetIssuerRule, name, nil, s)
}

// DeleteIssuerRule deletes a login rule of an OpenID Connect issuer, and revokes the logins that the rule has granted.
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

// EndIssuerLogin revokes a login that was made through an OpenID Connect issuer. idOrToken is the ID or the token of the login. The
// client converts a token to its ID, and sends only the ID. A caller may always revoke its own login. The error for an unknown login
// wraps [kv.ErrTokenNotFound].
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

// BrowserLogin logs a person in at an OpenID Connect issuer, and returns the token. issuer can be empty if the cluster has only one
// issuer. The function visit must open its argument address in a browser, and wait until the browser is redirected to redirectURI. It
// must then return the query string of that redirect. visit can recognize the redirect by the OAuth parameter "state", which equals
// its argument state.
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
