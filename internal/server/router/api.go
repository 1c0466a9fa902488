package router

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/concord-kv/concord/api"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/httpapi/adminapi"
	"github.com/concord-kv/concord/internal/api/httpapi/historyapi"
	"github.com/concord-kv/concord/internal/api/httpapi/keysapi"
	"github.com/concord-kv/concord/internal/api/httpapi/leasesapi"
	"github.com/concord-kv/concord/internal/api/httpapi/locksapi"
	"github.com/concord-kv/concord/internal/api/httpapi/queuesapi"
	"github.com/concord-kv/concord/internal/api/httpapi/servicesapi"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/internal/telemetry/metrics"
	"github.com/concord-kv/concord/kv"
)

// AddAPI registers the routes of Concord's HTTP API, and the additional routes in the argument
// more.
func (p *Router) AddAPI(store kv.Store, more ...httpapi.Route) {
	cfg := p.gate.Config()
	all := slices.Concat(
		adminapi.Routes(cfg.Cluster, cfg.Capabilities),
		keysapi.Routes(keysapi.Config{
			Store: store, Capabilities: cfg.Capabilities, Limits: cfg.Limits,
		}),
		historyapi.Routes(cfg.Capabilities.History, cfg.Capabilities.Schemas, cfg.Limits),
		locksapi.Routes(p.gate.Renewing(store)), queuesapi.Routes(cfg.Limits),
		servicesapi.Routes(servicesapi.Config{
			Store: p.gate.Renewing(store), Members: cfg.Cluster.Members,
			EventMemory: func(request context.Context) func(context.Context, int64) (func(), error) {
				return p.streamMemory(request).ReserveEvents
			},
		}),
		p.authRoutes(), leasesapi.Routes(),
		more,
	)
	p.apiRoutes = all
	for i := range all {
		p.handleREST(&all[i])
	}
	description := httpapi.Route{Method: http.MethodGet, Path: httpapi.Prefix + "openapi.yaml"}
	p.Public(description.Method+" "+description.Path, serveOpenAPI)
	p.Public(httpapi.Prefix, httpapi.NoRoute(append(slices.Clip(all), description)))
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
	httpapi.ServeOtherMethod(w, r, allowed)
}

func (p *Router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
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
			p.countUnknownRoute(r)
		}
		return
	}
	p.mux.ServeHTTP(w, r)
	if r.Pattern == "" || r.Pattern == httpapi.Prefix {
		p.countUnknownRoute(r)
	}
}

// handleREST registers a route of the HTTP API. Before the route runs, the client is authorized,
// and its identity is added to the request's context.
func (p *Router) handleREST(route *httpapi.Route) {
	pattern := route.Method + " " + route.Path
	switch {
	case route.Public:
		p.requirements[pattern] = "nothing"
	case route.Right == kv.AnyUser:
		p.requirements[pattern] = "user"
	default:
		p.requirements[pattern] = "right"
		p.limits.NoteRight(pattern, route.Right)
	}
	if route.Events {
		p.eventPaths[route.Path] = true
	}
	route.Serve = p.denyUnknownCallers(route.Serve)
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

func (p *Router) countREST(route *httpapi.Route, pattern string) func(w http.ResponseWriter, r *http.Request, name string) {
	counts := p.metrics.AddRoute(pattern)
	return func(w http.ResponseWriter, r *http.Request, name string) {
		began := counts.Begin()
		status := http.StatusInternalServerError // if the handler panics
		defer func() { counts.End(began, metrics.HTTPCode(status)) }()
		status = p.serveREST(route, w, r, name)
	}
}

func (p *Router) serveREST(route *httpapi.Route, w http.ResponseWriter, r *http.Request, name string) (status int) {
	ctx, err := p.authorizeREST(route, r)
	if err == nil {
		err = p.checkCluster(r)
	}
	if err != nil {
		p.Failed(r, err)
		return route.WriteError(w, r, err)
	}
	if r.ContentLength > limits.SmallMessage || r.ContentLength < 0 && route.Body > limits.SmallMessage {
		defer p.limits.LimitBody(w, r, 0)()
	}
	store := p.gate.RequestStore(ctx, httpOrigin(r))
	defer store.Release()
	request := httpapi.NewRequest(ctx, r, store, p.streams)
	store.OnWait(request.PauseTimeout)
	request.Name, request.Member = name, p.member
	return route.Handle(w, request, func(err error) { p.Failed(r, err) })
}

// checkCluster rejects a request that names another cluster. A recreated cluster uses the same
// revision numbers again, so the conditions of such a request could be true by chance.
func (p *Router) checkCluster(r *http.Request) error {
	named := r.Header["Concord-Cluster"]
	if len(named) == 0 {
		return nil
	}
	if own := p.member.Cluster(); named[0] != own.String() {
		return httpapi.OtherCluster(own)
	}
	return nil
}

// authorizeREST returns a context with the caller, or an error if the caller lacks the right that
// the route needs.
func (p *Router) authorizeREST(route *httpapi.Route, r *http.Request) (context.Context, error) {
	ctx := withAuthor(r)
	if route.Public {
		return kv.WithCaller(ctx, kv.Caller{}), nil
	}
	ctx, err := p.gate.Authorize(ctx, p.routeCredentials(route, r), route.Right)
	if err == nil && route.Events && !p.gate.IsCurrent(ctx) { // see gate.Gate.Renewing
		err = kv.ErrAuthOldRevision
	}
	if errors.Is(err, kv.ErrUserNotFound) {
		err = errUnknownCaller
	}
	return ctx, err
}

// errUnknownCaller means that the caller has valid credentials, but its user does not exist. It
// must not match [kv.ErrUserNotFound], whose HTTP status 404 would wrongly suggest that the
// requested resource is missing.
var errUnknownCaller = diagnosis.WithPublicCause(kv.WithNextStep(
	kv.Errorf(kv.PermissionDenied, "the caller is authenticated with a name that does not belong to a user: %w", kv.ErrPermissionDenied),
	"add the user, or use a token"),
	"no user has the name in its certificate or token", "add this user, or give the program a token")

// denyUnknownCallers wraps a handler. It replaces [kv.ErrUserNotFound] by [errUnknownCaller] if the
// missing user is the caller itself.
func (p *Router) denyUnknownCallers(serve httpapi.Handler) httpapi.Handler {
	return func(w http.ResponseWriter, r *httpapi.Request) error {
		err := serve(w, r)
		if !errors.Is(err, kv.ErrUserNotFound) {
			return err
		}
		if _, denied := p.gate.Authorize(r.Context(), gate.Credentials{}, kv.ManageCluster); errors.Is(denied, kv.ErrUserNotFound) {
			return errUnknownCaller
		}
		return err
	}
}

// streamMemory returns the account that tracks the memory use of an event stream. The argument is
// the context of the stream's HTTP request.
func (p *Router) streamMemory(request context.Context) gate.StreamMemory {
	return p.limits.StreamMemory(gate.Origin{Conn: gate.ConnOfRequest(request), Interface: gate.HTTP})
}
