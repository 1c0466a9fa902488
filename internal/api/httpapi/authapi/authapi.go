// Package authapi implements the routes of Concord's HTTP API for logins and issuers, and those
// that list users, roles and permissions. Package adminapi has the routes for access tokens.
package authapi

import (
	"context"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/oidc"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// Config contains the member that the routes use.
type Config struct {
	Capabilities kv.Capabilities
	// CookieName returns the name of the login cookie.
	CookieName func() string
	// Login checks a password and returns a login token.
	Login func(r *httpapi.Request, user, password string) (token string, err error)
	// Identify returns the name of the caller that a token authenticates, or an error if the token
	// is invalid.
	Identify func(ctx context.Context, token string) (name string, err error)
	// Revoke ends the validity of a login token.
	Revoke func(ctx context.Context, token string) error

	// OIDC verifies logins through OpenID Connect issuers. It is nil if the member does not support
	// such logins.
	OIDC *oidc.Service
	// Exchange logs in a workload that presents a JWT. To extend a login instead of creating one,
	// also pass a valid login token of the same identity. Exchange fails if authentication is
	// disabled. See [oidc.Service.Exchange].
	Exchange func(ctx context.Context, jwt, token string) (oidc.Login, error)
	// Admit returns an error if too many logins from the client's address have failed. Otherwise,
	// attempt the login, and then call done to report whether the credentials were right.
	Admit func(*httpapi.Request) (done func(right bool), err error)
}

type api struct{ Config }

// Routes returns the routes of this package.
func Routes(cfg Config) []httpapi.Route {
	a := &api{cfg}
	return append(a.issuerRoutes(),
		httpapi.BindWriter(&wire.LogIn, a.logIn),
		httpapi.BindWriter(&wire.LogOut, a.logOut),
		httpapi.Bind(&wire.GetSelf, a.self),
		httpapi.Bind(&wire.ListUsers, a.users),
		httpapi.Bind(&wire.ListRoles, a.roles),
		httpapi.BindRequest(&wire.ListReaders, a.readers),
	)
}

func errUnsupported() error {
	return kv.WithNextStep(kv.ErrUnsupported, "the program that runs this member does not support it")
}
