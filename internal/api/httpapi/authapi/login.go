package authapi

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
)

// revokeTimeout limits how long a logout waits for a quorum.
const revokeTimeout = 2 * time.Second

// checkHeader rejects a request without [wire.CookieHeader]. A page of another site cannot send
// this header, and therefore cannot replace or delete the login cookie.
func checkHeader(r *httpapi.Request) error {
	if r.Header.Get(wire.CookieHeader) != "" {
		return nil
	}
	return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the request lacks the header %s; nothing was done", wire.CookieHeader),
		`add the header "`+wire.CookieHeader+`: true"`)
}

func (a *api) logIn(w http.ResponseWriter, r *httpapi.Request, login *wire.Login) (err error) {
	if err := checkHeader(r); err != nil {
		return err
	}
	token := strings.TrimSpace(login.Token)
	if strings.HasPrefix(token, invitation.LoginPrefix) {
		code, err := invitation.ParseLogin(token)
		if err != nil {
			return err
		}
		token = code.Token
	}
	switch auth := a.Capabilities.Auth; {
	case (token == "") == (login.User == ""):
		return kv.Errorf(kv.InvalidArgument, "set either the fields user and password, or the field token")
	case auth == nil || !auth.Auth().Enabled:
		return kv.ErrAuthNotEnabled
	case token == "":
		if token, err = a.Login(r, login.User, login.Password); err != nil {
			return err
		}
	}
	name, err := a.Identify(r.Context(), token)
	if err != nil {
		return err
	}
	http.SetCookie(w, a.cookie(r, token))
	httpapi.WriteJSON(w, http.StatusOK, wire.LoggedIn{Name: name})
	return nil
}

func (a *api) logOut(w http.ResponseWriter, r *httpapi.Request, _ *wire.None) error {
	if err := checkHeader(r); err != nil {
		return err
	}
	if old, err := r.Cookie(a.CookieName()); err == nil {
		ctx, cancel := context.WithTimeout(r.Context(), revokeTimeout)
		defer cancel()
		_ = a.Revoke(ctx, old.Value) // without a quorum, the token expires later
	}
	cookie := a.cookie(r, "")
	cookie.MaxAge = -1
	http.SetCookie(w, cookie)
	httpapi.WriteJSON(w, http.StatusOK, wire.LoggedIn{})
	return nil
}

// cookie returns the login cookie for a token. It also uses the header Origin to detect HTTPS,
// because a reverse proxy may have terminated TLS.
func (a *api) cookie(r *httpapi.Request, token string) *http.Cookie {
	return &http.Cookie{
		Name: a.CookieName(), Value: token, HttpOnly: true, SameSite: http.SameSiteStrictMode,
		Secure: r.TLS != nil || strings.HasPrefix(r.Header.Get("Origin"), "https://"),
	}
}

func (a *api) self(ctx context.Context, _ *wire.None) (wire.Self, error) {
	caps := &a.Capabilities
	if caps.Auth == nil || !caps.Auth.Auth().Enabled {
		return wire.FromSelf(false, "", []string{kv.RootName}, nil), nil
	}
	if caps.CallerPermissions == nil {
		return wire.Self{}, errUnsupported()
	}
	roles, permissions, err := caps.CallerPermissions(ctx)
	return wire.FromSelf(true, kv.CallerOf(ctx).User, roles, permissions), err
}
