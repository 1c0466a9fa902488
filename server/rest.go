package server

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/api"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/httpapi/adminapi"
	"github.com/concord-kv/concord/internal/api/httpapi/keysapi"
	"github.com/concord-kv/concord/internal/api/httpapi/locksapi"
	"github.com/concord-kv/concord/internal/api/httpapi/servicesapi"
	"github.com/concord-kv/concord/internal/telemetry/metrics"
	"github.com/concord-kv/concord/kv"
)

// addREST adds Concord's own API.
func addREST(p *routes, m member, limits kv.Limits, more ...httpapi.Route) {
	all := slices.Concat(
		adminapi.Routes(m.cluster, m.caps),
		adminapi.TokenRoutes(m.caps),
		keysapi.Routes(keysapi.Config{
			Store: m.store, Capabilities: m.caps, Limits: limits, RequireLeader: p.gate.RequireLeader,
		}),
		locksapi.Routes(p.gate.Stopping()),
		servicesapi.Routes(servicesapi.Config{
			Store: p.gate.Renewing(m.store), Members: m.cluster.Members, RequireLeader: p.gate.RequireLeader,
			EventMemory: func(request context.Context) func(context.Context, int64) (func(), error) {
				return p.streamMemory(request).ReserveEvents
			},
		}),
		more,
	)
	p.apiRoutes = all
	for i := range all {
		p.handleREST(&all[i])
	}
	p.public("GET "+httpapi.Prefix+"openapi.yaml", serveOpenAPI)
	p.public(httpapi.Prefix, httpapi.NoRoute(all))
}

func serveOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/yaml")
	_, _ = w.Write(api.OpenAPI) // the client may have closed the connection
}

// restRoutes maps HTTP methods to the handlers of a route that ends with a multi-segment parameter,
// such as a key. These routes bypass the ServeMux, which redirects paths that contain // or "..".
type restRoutes map[string]http.HandlerFunc

func (m restRoutes) serveOtherMethod(w http.ResponseWriter, r *http.Request) {
	var allowed []string
	for _, method := range []string{http.MethodGet, http.MethodPut, http.MethodPost, http.MethodPatch, http.MethodDelete} {
		if m[method] != nil {
			allowed = append(allowed, method)
		}
	}
	httpapi.WriteMethodNotAllowed(w, r, allowed)
}

func (p *routes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for prefix, methods := range p.rest { // no prefix contains another one
		if !strings.HasPrefix(r.URL.Path, prefix) {
			continue
		}
		method := r.Method
		if method == http.MethodHead {
			method = http.MethodGet
		}
		if serve := methods[method]; serve != nil {
			serve(w, r)
		} else {
			methods.serveOtherMethod(w, r)
		}
		return
	}
	p.mux.ServeHTTP(w, r)
}

// handleREST registers a route. Its handler authorizes the caller and adds it to the context.
func (p *routes) handleREST(route *httpapi.Route) {
	pattern := route.Method + " " + route.Path
	if p.requirements[pattern] = "right"; route.Right == kv.AnyUser {
		p.requirements[pattern] = "user"
	}
	if route.Events {
		p.eventPaths[route.Path] = true
	}
	serve := p.countREST(route, pattern)
	at := strings.LastIndexByte(route.Path, '{')
	if !route.TakesRest() {
		name := ""
		if at >= 0 {
			name = strings.Trim(route.Path[at:], "{}")
		}
		p.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { serve(w, r, r.PathValue(name)) })
		return
	}
	prefix := route.Path[:at]
	if p.rest[prefix] == nil {
		p.rest[prefix] = restRoutes{}
	}
	p.rest[prefix][route.Method] = func(w http.ResponseWriter, r *http.Request) {
		r.Pattern = pattern
		serve(w, r, r.URL.Path[len(prefix):])
	}
}

func (p *routes) countREST(route *httpapi.Route, pattern string) func(w http.ResponseWriter, r *http.Request, name string) {
	counts := p.metrics.AddRoute(pattern)
	return func(w http.ResponseWriter, r *http.Request, name string) {
		began := counts.Begin()
		status := http.StatusInternalServerError // if the handler panics
		defer func() { counts.End(began, metrics.HTTPCode(status)) }()
		status = p.serveREST(route, w, r, name)
	}
}

func (p *routes) serveREST(route *httpapi.Route, w http.ResponseWriter, r *http.Request, name string) (status int) {
	ctx, err := p.authorizeREST(route, r)
	if err != nil {
		return route.WriteError(w, r, err)
	}
	if r.ContentLength > smallMessage || r.ContentLength < 0 && route.Body > smallMessage {
		defer p.limitBody(w, r)()
	}
	store := p.gate.RequestStore(ctx, httpOrigin(r))
	defer store.Release()
	request := httpapi.NewRequest(ctx, r, store, p.streams)
	request.Name = name
	return route.Handle(w, request)
}

// limitBody applies the minimum transfer rate and the limit for incomplete messages to the body of
// r. The caller must call release when the request has ended.
func (p *routes) limitBody(w http.ResponseWriter, r *http.Request) (release func()) {
	c := http.NewResponseController(w)
	large, _ := r.Body.(*largeBody)
	held := p.incomplete.newBody(newMinRateBody(r, c), func() { _ = c.SetReadDeadline(time.Unix(1, 0)) })
	held.large = large
	r.Body = held
	return held.source.release
}

// authorizeREST returns a context with the caller, or an error if the caller lacks the right that the
// route needs.
func (p *routes) authorizeREST(route *httpapi.Route, r *http.Request) (context.Context, error) {
	ctx, err := p.gate.Authorize(r.Context(), routeCredentials(route, r), route.Right)
	if err == nil && route.Events && !p.gate.IsCurrent(ctx) { // see gate.Gate.Renewing
		err = kv.ErrAuthOldRevision
	}
	if errors.Is(err, kv.ErrUserNotFound) { // valid credentials with a name that is not a user
		err = kv.WithNextStep(kv.Errorf(kv.PermissionDenied, "the caller is authenticated with a name that does not belong to a user: %w", err),
			"add the user, or use a token")
	}
	return ctx, err
}

// restClientTLS returns the TLS state of a request if the client certificate may identify the
// caller, otherwise nil. The certificate alone is not always sufficient, because a browser also
// sends it with requests from pages of other sites. A JSON request is safe: before such a page can
// send it, a CORS preflight request must succeed, and browsers send that without a certificate.
func restClientTLS(route *httpapi.Route, r *http.Request) *tls.ConnectionState {
	if r.TLS == nil || strings.HasPrefix(r.Header.Get("Content-Type"), "application/json") || !route.Lenient && !isFromOtherSite(r) {
		return r.TLS
	}
	return nil
}

// routeCredentials returns the token of a request or, without a token, its client certificate.
func routeCredentials(route *httpapi.Route, r *http.Request) gate.Credentials {
	if c := headerCredentials(r); c.HasToken {
		return c
	}
	if route.Events {
		if cookie, err := r.Cookie("token"); err == nil { // as for websockets
			return gate.Credentials{Token: cookie.Value, HasToken: true}
		}
	}
	return gate.CertificateCredentials(restClientTLS(route, r))
}

// headerCredentials returns the token in the header Authorization, if any.
func headerCredentials(r *http.Request) gate.Credentials {
	if values := r.Header["Authorization"]; len(values) > 0 {
		return gate.TokenCredentials(values[0])
	}
	return gate.Credentials{}
}

func httpOrigin(r *http.Request) gate.Origin {
	return gate.Origin{Addr: gate.TextAddr(r.RemoteAddr), Conn: gate.ConnOfRequest(r.Context()), Interface: gate.HTTP}
}

// httpClient returns the client whose limits apply to r. It ignores cookies and certificates,
// because a page of another site could otherwise use up the limits of the browser's user.
func httpClient(r *http.Request) gate.Client {
	return gate.Client{Credentials: headerCredentials(r), Origin: httpOrigin(r)}
}

// streamMemory returns the memory of an event stream. request is the context of its HTTP request.
func (p *routes) streamMemory(request context.Context) gate.StreamMemory {
	return p.gate.Config().CallerLimits.StreamMemory(gate.Origin{Conn: gate.ConnOfRequest(request), Interface: gate.HTTP})
}
