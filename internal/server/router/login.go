package router

import (
	"context"
	"net/http"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/httpapi/authapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func (p *Router) authRoutes() []httpapi.Route {
	return authapi.Routes(authapi.Config{
		Capabilities: p.gate.Config().Capabilities, CookieName: p.cookieName, Revoke: p.gate.Logout,
		OIDC: p.gate.Config().OIDC, Exchange: p.gate.Exchange,
		Admit: func(r *httpapi.Request) (func(bool), error) {
			return p.limits.StartLogin(r.Context(), httpOrigin(r.Request), "", "") // the user is not known yet, so all count as one
		},
		Login: func(r *httpapi.Request, user, password string) (string, error) {
			token, _, err := p.gate.Login(r.Context(), httpOrigin(r.Request), user, password)
			return token, err
		},
		Identify: func(ctx context.Context, token string) (string, error) {
			ctx, err := p.gate.Authorize(kv.WithoutCaller(ctx), gate.Credentials{Token: token, HasToken: true}, kv.AnyUser)
			if err != nil {
				return "", err
			}
			return kv.CallerOf(ctx).User, nil
		},
	})
}

// cookieName returns the name of the login cookie. It contains the cluster ID, because browsers
// send a cookie to all ports of a host.
func (p *Router) cookieName() string {
	return "concord-" + p.gate.Config().Cluster.Status().Cluster.String()
}

// cookieCredentials returns the token in the login cookie. It ignores the cookie if the request
// comes from another website, or lacks the header [wire.CookieHeader].
func (p *Router) cookieCredentials(r *http.Request) gate.Credentials {
	if len(r.Header[wire.CookieHeader]) == 0 || IsFromOtherSite(r) {
		return gate.Credentials{}
	}
	cookie, err := r.Cookie(p.cookieName())
	if err != nil {
		return gate.Credentials{}
	}
	return gate.Credentials{Token: cookie.Value, HasToken: true}
}
