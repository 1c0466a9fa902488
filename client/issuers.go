package client

import (
	"context"
	"net/url"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// Issuers lists the trusted OpenID Connect issuers and their rules.
//
// Fields:
//   - Issuers []Issuer
//   - Rules []IssuerRule
type Issuers = wire.Issuers

// Issuer is a trusted OpenID Connect issuer.
//
// Fields:
//   - Name string
//   - IssuerSettings IssuerSettings (embedded)
//   - TokenURL string
//   - Keys int: The number of stored signing keys.
//   - Problem string: The error of this member's last request for the keys.
type Issuer = wire.Issuer

// IssuerSettings describes an OpenID Connect issuer; see [Client.SetIssuer].
//
// Fields:
//   - URL string: The claim iss of its JWTs. Omit it only with kubernetes.
//   - Audience string: The claim aud must contain it. With browser, it is the client ID.
//   - Browser bool: People log in with a browser. Members then accept no JWT directly.
//   - Scopes string: Scopes in addition to openid and email, separated by spaces.
//   - Kubernetes bool: The issuer is the Kubernetes cluster in which the members run.
//   - KeysURL string: The address of the signing keys; default: from the discovery document.
//   - CA string: Certificates in PEM that replace the authorities of the system.
type IssuerSettings = wire.IssuerSettings

// IssuerRule is a rule that [Client.SetIssuerRule] has stored.
//
// Fields:
//   - Name string
//   - RuleSettings RuleSettings (embedded)
//   - Logins int
type IssuerRule = wire.IssuerRule

// RuleSettings grants roles to the JWTs that meet all conditions.
//
// Fields:
//   - Issuer string
//   - Claims []string: Conditions of the form CLAIM=PATTERN, in which * stands for any text.
//   - Roles []string
//   - TTLMillis int64: The lifetime of a login; default: one hour, or eight with a browser.
type RuleSettings = wire.RuleSettings

// IssuerLogin is an active login of a person or workload through an OpenID Connect issuer.
//
// Fields:
//   - ID string
//   - Name string: The name of the caller in the history.
//   - Rules []string: The rules that have matched.
//   - ExpiresAt time.Time
type IssuerLogin = wire.IssuerLogin

// IssuerLogins is the result of [Client.IssuerLogins].
//
// Fields:
//   - Logins []IssuerLogin
//   - More bool: The list is incomplete.
type IssuerLogins = wire.IssuerLogins

// JWTResult explains which access a JWT would get; see [Client.CanJWT].
//
// Fields:
//   - AccessResult AccessResult (embedded)
//   - Name string: The name of the caller, if the JWT is valid.
//   - Refused string: The error of a login with this JWT.
//   - Details []string: The result of each rule or, for an invalid JWT, the trusted issuers.
type JWTResult = wire.JWTResult

// AccessResult is the part of a [JWTResult] that explains why an access is allowed or denied.
//
// Fields:
//   - Allowed bool
//   - Because string: One of: authentication is off, role root, permissions, no permission, unknown
//     user or token.
//   - Rules []AccessRule: The permissions that together allow the access.
//   - Missing *AccessPermission: The first key without permission; null if the access is allowed.
//   - Header ResponseHeader (embedded)
type AccessResult = wire.AccessResult

// AccessRule is a permission of a role in an [AccessResult].
//
// Fields:
//   - Role string: Empty for a permission of the token itself.
//   - Permission AccessPermission (embedded)
type AccessRule = wire.Rule

// AccessPermission is a permission in an [AccessResult].
//
// Fields:
//   - Access string: One of: read, write, readwrite.
//   - Keys AccessKeys (embedded)
type AccessPermission = wire.Permission

// AccessKeys selects the keys of an [AccessPermission].
//
// Fields:
//   - Key *string
//   - KeyBase64 string
//   - End *string
//   - EndBase64 string
//   - Prefix *string: An empty prefix means all keys.
//   - PrefixBase64 string
type AccessKeys = wire.Keys

// ResponseHeader describes the state of the store at a response of the HTTP API.
//
// Fields:
//   - Revision kv.Revision: The revision of the store in this response.
//   - Time kv.Time: The cluster time of this revision. In milliseconds.
type ResponseHeader = wire.Header

// ExternalLogin contains the token that the cluster has issued after an OpenID Connect login.
//
// Fields:
//   - Token string
//   - Name string: The name of the caller in the history.
//   - TTLMillis int64
type ExternalLogin = wire.ExternalLogin

// Issuers returns the trusted OpenID Connect issuers and their rules. The methods that change
// issuers or rules return the same list, after the change.
func (c *Client) Issuers(ctx context.Context) (Issuers, error) {
	return send(ctx, c, &wire.ListIssuers, wire.None{})
}

// SetIssuer adds or replaces a trusted OpenID Connect issuer. The caller needs the role root.
func (c *Client) SetIssuer(ctx context.Context, name string, s IssuerSettings) (Issuers, error) {
	return sendTo(ctx, c, &wire.SetIssuer, name, nil, s)
}

// DeleteIssuer deletes a trusted OpenID Connect issuer and its login rules, and revokes all logins
// that these rules have granted. The caller needs the role root.
func (c *Client) DeleteIssuer(ctx context.Context, name string) (Issuers, error) {
	return sendTo(ctx, c, &wire.DeleteIssuer, name, nil, wire.None{})
}

// SetIssuerRule adds or replaces a rule that lets identities of an OpenID Connect issuer log in. If
// the new rule has different conditions or a shorter TTL than the old rule, the logins under the
// old rule are revoked.
func (c *Client) SetIssuerRule(ctx context.Context, name string, s RuleSettings) (Issuers, error) {
	return sendTo(ctx, c, &wire.SetIssuerRule, name, nil, s)
}

// DeleteIssuerRule deletes a login rule of an OpenID Connect issuer, and revokes the logins that
// the rule has granted.
func (c *Client) DeleteIssuerRule(ctx context.Context, name string) (Issuers, error) {
	return sendTo(ctx, c, &wire.DeleteIssuerRule, name, nil, wire.None{})
}

// IssuerLogins returns the current logins of external identities. If who is not empty, it returns
// only those with this ID, email address, or oidc:ISSUER:SUBJECT.
func (c *Client) IssuerLogins(ctx context.Context, who string) (IssuerLogins, error) {
	query := url.Values{}
	if who != "" {
		query.Set("who", who)
	}
	return sendTo(ctx, c, &wire.ListIssuerLogins, "", query, wire.None{})
}

// EndIssuerLogin revokes a login that was made through an OpenID Connect issuer. idOrToken is the
// ID or the token of the login. The client converts a token to its ID, and sends only the ID. A
// caller may always revoke its own login. The error for an unknown login wraps
// [kv.ErrTokenNotFound].
func (c *Client) EndIssuerLogin(ctx context.Context, idOrToken string) (IssuerLogin, error) {
	if id, isToken := trust.LoginID(idOrToken); isToken {
		idOrToken = id.String()
	}
	return sendTo(ctx, c, &wire.EndIssuerLogin, idOrToken, nil, wire.None{})
}

// CanJWT explains whether a JWT can log in, and whether it would have a permission.
func (c *Client) CanJWT(ctx context.Context, jwt string, p kv.Permission) (JWTResult, error) {
	return send(ctx, c, &wire.CheckJWT, wire.JWTQuestion{JWT: jwt, Permission: wire.FromPermission(p)})
}

// BrowserLogin logs a person in at an OpenID Connect issuer, and returns the token. issuer can be
// empty if the cluster has only one.
//
// The callback must open the given address in a browser. It must then wait for a request to
// redirectURI whose query parameter "state" equals the given state. It returns the query string of
// that request.
func (c *Client) BrowserLogin(
	ctx context.Context, issuer, redirectURI string, visit func(address, state string) (query string, err error),
) (ExternalLogin, error) {
	started, err := send(ctx, c, &wire.StartBrowserLogin, wire.BrowserLoginStart{Issuer: issuer, RedirectURI: redirectURI})
	if err != nil {
		return ExternalLogin{}, err
	}
	query, err := visit(started.URL, started.State)
	if err != nil {
		return ExternalLogin{}, err
	}
	return send(ctx, c, &wire.FinishBrowserLogin, wire.BrowserLoginEnd{Attempt: started.Attempt, Query: query})
}
