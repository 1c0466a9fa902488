package wire

import (
	"net/http"
	"time"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// The endpoints for external identities.
var (
	ExchangeJWT = Endpoint[JWTLogin, ExternalLogin]{
		Method: http.MethodPost, Path: "/v1/login/jwt", Public: true,
		Summary:     "Exchange the JWT of a workload for a token, or extend that token.",
		Description: "Repeat the request with the token and a current JWT after a third of the TTL.",
	}
	StartBrowserLogin = Endpoint[BrowserLoginStart, BrowserLogin]{
		Method: http.MethodPost, Path: "/v1/sso-start", Public: true,
		Summary: "Start a login with the authorization code flow. The member stores nothing.",
	}
	FinishBrowserLogin = Endpoint[BrowserLoginEnd, ExternalLogin]{
		// Keep this path directly below /v1. The response sets the login cookie, and browsers limit
		// that cookie to the parent of this path. With /v1 as the parent, the cookie is valid for
		// the whole API; see loginPath.
		Method: http.MethodPost, Path: "/v1/sso-finish", Public: true,
		Summary:     "Exchange the response of the issuer for a token.",
		Description: `With the header "` + CookieHeader + `: true", the token is only stored in the login cookie.`,
	}
	ListIssuers = Endpoint[None, Issuers]{
		Method: http.MethodGet, Path: "/v1/auth/issuers", Right: kv.ManageAuth,
		Summary: "List the trusted OpenID Connect issuers and their rules.",
	}
	SetIssuer = Endpoint[IssuerSettings, Issuers]{
		Method: http.MethodPut, Path: "/v1/auth/issuers/{name}", Right: kv.ManageAuth, Wildcard: "The name of the issuer.",
		Summary: "Add or replace an issuer, and read its keys. This needs the role root.",
		Example: `{"url": "https://gitlab.com", "audience": "concord-prod"}`,
	}
	DeleteIssuer = Endpoint[None, Issuers]{
		Method: http.MethodDelete, Path: "/v1/auth/issuers/{name}", Right: kv.ManageAuth, Wildcard: "The name of the issuer.",
		Summary: "Delete an issuer with its rules, and end their logins. This needs the role root.",
	}
	SetIssuerRule = Endpoint[RuleSettings, Issuers]{
		Method: http.MethodPut, Path: "/v1/auth/issuer-rules/{name}", Right: kv.ManageAuth, Wildcard: "The name of the rule.",
		Summary: "Add or replace a rule. Only root can change a rule with the role root.",
		Example: `{"issuer": "gitlab", "claims": ["project_id=42"], "roles": ["deploy"]}`,
	}
	DeleteIssuerRule = Endpoint[None, Issuers]{
		Method: http.MethodDelete, Path: "/v1/auth/issuer-rules/{name}", Right: kv.ManageAuth, Wildcard: "The name of the rule.",
		Summary: "Delete a rule, and end its logins and their watches.",
	}
	ListIssuerLogins = Endpoint[None, IssuerLogins]{
		Method: http.MethodGet, Path: "/v1/auth/logins", Right: kv.ManageAuth,
		Summary: "List the current logins of external identities, at most 10,000.",
		Params:  []Param{{Name: "who", Description: "Only the logins with this ID, email address, or oidc:ISSUER:SUBJECT."}},
	}
	EndIssuerLogin = Endpoint[None, IssuerLogin]{
		Method: http.MethodDelete, Path: "/v1/auth/logins/{name}", Right: kv.AnyUser,
		Wildcard:    "The ID of the login: the first 16 hexadecimal digits of the SHA-256 of its token.",
		Summary:     "End one login of an external identity.",
		Description: "A caller can end its own login. Other logins need the role concord:auth, or root if they have the role root.",
	}
	CheckJWT = Endpoint[JWTQuestion, JWTResult]{
		Method: http.MethodPost, Path: "/v1/auth/can-jwt", Right: kv.ManageAuth,
		Summary: "Explain whether a JWT can log in, and read or write keys.",
	}
)

// JWTLogin is the request of a workload.
type JWTLogin struct {
	JWT   string `json:"jwt"`
	Token string `json:"token,omitempty" input:"zero" doc:"The token to extend. If it has ended, the response has a new one."`

	AwaitsJWT bool `json:"awaits_jwt,omitempty" doc:"The platform will replace an expired JWT, so that error has the status 503."`
}

// ExternalLogin contains the login token that Concord has issued to a person or workload after an
// OpenID Connect login.
type ExternalLogin struct {
	Token     string `json:"token"`
	Name      string `json:"name" doc:"The name of the caller in the history."`
	TTLMillis int64  `json:"ttl_ms"`
}

// BrowserLoginStart selects an issuer.
type BrowserLoginStart struct {
	Issuer      string `json:"issuer,omitempty" doc:"Default: the only issuer for browsers."`
	RedirectURI string `json:"redirect_uri" doc:"The address to which the browser returns. It must be registered at the issuer."`
}

// LoginAttempt is the state of an OpenID Connect login in a browser. The client keeps it secret
// until the issuer has redirected the browser back, and then uses it to complete the login.
type LoginAttempt struct {
	Issuer      string `json:"issuer"`
	RedirectURI string `json:"redirect_uri"`
	Verifier    string `json:"verifier"`
}

// BrowserLogin is a started OpenID Connect login. The user continues it by opening URL in a
// browser.
type BrowserLogin struct {
	URL     string       `json:"url" doc:"The address to open."`
	State   string       `json:"state" doc:"The parameter state with which the browser returns."`
	Attempt LoginAttempt `json:"attempt"`
}

// BrowserLoginEnd is the request that completes a [BrowserLogin]. It contains the response of the
// OpenID Connect issuer.
type BrowserLoginEnd struct {
	Attempt LoginAttempt `json:"attempt"`
	Query   string       `json:"query" doc:"The query of the address to which the browser has returned."`
}

// IssuerSettings describes an OpenID Connect issuer.
type IssuerSettings trust.IssuerSettings

// Issuer is a trusted issuer.
type Issuer struct {
	Name string `json:"name"`
	IssuerSettings
	TokenURL string `json:"token_url,omitempty"`
	Keys     int    `json:"keys" doc:"The number of stored signing keys."`
	Problem  string `json:"problem,omitempty" doc:"The error of this member's last request for the keys."`
}

// RuleSettings describes a login rule: a JWT from Issuer gets Roles if it meets all conditions in
// Claims.
type RuleSettings struct {
	Issuer    string   `json:"issuer"`
	Claims    []string `json:"claims" doc:"Conditions of the form CLAIM=PATTERN, in which * stands for any text."`
	Roles     []string `json:"roles"`
	TTLMillis int64    `json:"ttl_ms,omitempty" doc:"The lifetime of a login; default: one hour, or eight with a browser."`
}

// IssuerRule is a stored rule.
type IssuerRule struct {
	Name string `json:"name"`
	RuleSettings
	Logins int `json:"logins"`
}

// Issuers lists issuers and rules by name.
type Issuers struct {
	Issuers []Issuer     `json:"issuers"`
	Rules   []IssuerRule `json:"rules"`
}

// IssuerLogin describes an active login of a person or workload that has authenticated through an
// OpenID Connect issuer.
type IssuerLogin struct {
	ID        string    `json:"id"`
	Name      string    `json:"name" doc:"The name of the caller in the history."`
	Rules     []string  `json:"rules" doc:"The rules that have matched."`
	ExpiresAt time.Time `json:"expires_at"`
}

// IssuerLogins lists logins by name.
type IssuerLogins struct {
	Logins []IssuerLogin `json:"logins"`
	More   bool          `json:"more,omitempty" doc:"The list is incomplete."`
}

// JWTQuestion asks whether a login with a JWT would have a permission.
type JWTQuestion struct {
	JWT        string     `json:"jwt"`
	Permission Permission `json:"permission"`
}

// JWTResult explains what a JWT would get.
type JWTResult struct {
	AccessResult
	Name    string   `json:"name,omitempty" doc:"The name of the caller, if the JWT is valid."`
	Refused string   `json:"refused,omitempty" doc:"The error of a login with this JWT."`
	Details []string `json:"details,omitempty" doc:"The result of each rule or, for an invalid JWT, the trusted issuers."`
}
