package router

import (
	"context"
	"crypto/tls"
	"net/http"
	"strings"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// routeCredentials returns the token of a request or, without a token, its client certificate.
func (p *Router) routeCredentials(route *httpapi.Route, r *http.Request) gate.Credentials {
	if c := headerCredentials(r); c.HasToken {
		return c
	}
	if c := p.cookieCredentials(r); c.HasToken {
		return c
	}
	if route.Events {
		if cookie, err := r.Cookie("token"); err == nil { // as for websockets
			return gate.Credentials{Token: cookie.Value, HasToken: true}
		}
	}
	return gate.CertificateCredentials(restClientTLS(r))
}

// headerCredentials returns the token in the header Authorization, if any.
func headerCredentials(r *http.Request) gate.Credentials {
	if values := r.Header["Authorization"]; len(values) > 0 {
		return gate.TokenCredentials(values[0])
	}
	return gate.Credentials{}
}

// restClientTLS returns r.TLS, or nil if r could be a cross-site request forgery. Browsers attach
// the user's client certificate even to forged requests.
func restClientTLS(r *http.Request) *tls.ConnectionState {
	// Another website cannot forge a JSON request. The browser would first send a CORS preflight
	// request, and would not attach the client certificate to it.
	if r.TLS == nil || strings.HasPrefix(r.Header.Get("Content-Type"), "application/json") || !IsFromOtherSite(r) {
		return r.TLS
	}
	return nil
}

func httpOrigin(r *http.Request) gate.Origin {
	return gate.Origin{Addr: gate.TextAddr(r.RemoteAddr), Conn: gate.ConnOfRequest(r.Context()), Interface: gate.HTTP}
}

// withAuthor returns the request's context with details about its sender. The change history
// records these details with each write.
func withAuthor(r *http.Request) context.Context {
	author := httpOrigin(r).Author(wire.StatedAuthor(r.Header.Values))
	if len(r.Header[wire.CookieHeader]) > 0 {
		author.Interface = kv.InterfaceConsole
	}
	return kv.WithAuthor(r.Context(), author)
}

// client identifies the sender of r, so that the sender's limits can be applied. For a cross-site
// browser request, it ignores the cookie and the certificate. A foreign web page could otherwise
// use up the user's limits.
func (p *Router) client(r *http.Request) gate.Client {
	// Ignore the cookie of a login request. A user must be able to log in again even if the token
	// in the old cookie has been suspended.
	if r.URL.Path == wire.LogIn.Path {
		return gate.Client{Credentials: headerCredentials(r), Origin: httpOrigin(r)}
	}
	events := len(r.Header["Cookie"]) > 0 && p.IsEventPath(r.URL.Path)
	return gate.Client{Credentials: p.routeCredentials(&httpapi.Route{Events: events}, r), Origin: httpOrigin(r)}
}

// IsFromOtherSite reports whether a browser sent r for a page of another site. It detects this by
// headers that the browser adds. It cannot detect a GET request to a remote server without TLS,
// because browsers do not add the headers to such a request.
func IsFromOtherSite(r *http.Request) bool {
	var check http.CrossOriginProtection
	return check.Check(&http.Request{Method: http.MethodPost, Header: r.Header, Host: r.Host, URL: r.URL}) != nil
}
