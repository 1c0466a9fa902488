// Package router passes HTTP requests to the pages of a member and to the routes of its HTTP API.
// The credentials and rights of the caller are checked before the parameters of a request are
// parsed or its body is read.
package router

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/internal/telemetry/metrics"
	"github.com/concord-kv/concord/kv"
)

// Router is the [http.Handler] for all pages and routes of a member. Each one is registered with
// the right that its callers need while authentication is on. Register them before the first
// request.
type Router struct {
	// Readers is nil, or records the reports that a rate limit rejects.
	Readers wiring.Readers

	gate    *gate.Gate
	limits  *limits.Limits
	metrics *metrics.Metrics
	streams *httpapi.Streams
	member  *httpapi.Member
	mux     *http.ServeMux
	// rest contains the routes whose path ends with a parameter that can contain slashes, such as a
	// key. The map key is the part of the path before this parameter.
	rest map[string]restRoutes
	// eventPaths contains the paths of event streams, which accept the login token in a cookie.
	eventPaths   map[string]bool
	requirements map[string]string
	apiRoutes    []httpapi.Route
}

// New returns a router without routes.
func New(g *gate.Gate, l *limits.Limits, m *metrics.Metrics) *Router {
	p := &Router{
		gate: g, limits: l, metrics: m, mux: http.NewServeMux(),
		rest: map[string]restRoutes{}, eventPaths: map[string]bool{}, requirements: map[string]string{},
	}
	p.streams = &httpapi.Streams{
		Admit:      func(r *httpapi.Request) (func(), error) { return l.OpenEvents(r.Context(), p.client(r.Request)) },
		FailedFunc: p.streamFailed,
		OnDismiss:  func(c net.Conn, end func()) func() { return g.OnDismiss(gate.ConnOf(c.LocalAddr()), end) },
		AddMemory:  func(ctx context.Context, bytes int64) (func(), error) { return p.streamMemory(ctx).Add(bytes) },
	}
	p.member = &httpapi.Member{
		Cluster:  func() kv.ClusterID { return g.Config().Cluster.Status().Cluster },
		Stopping: g.Stopping(), RequireLeader: g.RequireLeader, RequireProgress: g.RequireProgress, Elements: l,
		KeepLogin: func(ctx context.Context, r *http.Request) {
			g.KeepLogin(ctx, p.routeCredentials(&httpapi.Route{Events: r.Method == http.MethodGet}, r))
		},
	}
	return p
}

// Close ends all event streams, and waits until their connections are closed.
func (p *Router) Close() { p.streams.Close() }

// Requirements maps each registered pattern to its access rule: "nothing", "user", "right" or
// "method" (the gRPC method checks the rights). Tests use it to find all patterns.
func (p *Router) Requirements() map[string]string { return p.requirements }

// APIRoutes returns the routes of Concord's own API.
func (p *Router) APIRoutes() []httpapi.Route { return p.apiRoutes }

// Public serves a page to all clients.
func (p *Router) Public(pattern string, h http.HandlerFunc) {
	p.requirements[strings.TrimSuffix(pattern, "{$}")] = "nothing"
	p.mux.HandleFunc(pattern, h)
}

// RequireMethodRights registers h without adding a permission check. Use it for a handler that
// forwards requests to gRPC methods, which check the caller's rights themselves.
func (p *Router) RequireMethodRights(pattern string, h http.Handler) {
	p.requirements[pattern] = "method"
	p.mux.Handle(pattern, h)
}

// RequireRight registers an HTTP handler that only callers with the given right may use.
func (p *Router) RequireRight(pattern string, need kv.Right, h http.Handler) {
	p.requirements[pattern] = "right"
	p.limits.NoteRight(pattern, need)
	p.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		_, err := p.gate.Authorize(r.Context(), p.routeCredentials(new(httpapi.Route), r), need)
		if err == nil {
			h.ServeHTTP(w, r)
			return
		}
		if errors.Is(err, kv.ErrUserNotFound) {
			p.Failed(r, errUnknownCaller)
		} else {
			p.Failed(r, err)
		}
		switch {
		case kv.CodeOf(err) == kv.Unauthenticated:
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, err.Error(), http.StatusUnauthorized)
		case errors.Is(err, kv.ErrPermissionDenied), errors.Is(err, kv.ErrUserNotFound): // valid credentials with a name that is not a user
			http.Error(w, err.Error(), http.StatusForbidden)
		default:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
}

// HasRole reports whether the sender of r has one of these roles, or authentication is off. It is
// for public pages, such as /metrics, that show more to privileged callers. A false result is not
// counted as a denied request. HasRole waits at most one second for a quorum. err is set if
// the sender's roles are unknown.
func (p *Router) HasRole(r *http.Request, roles ...string) (_ bool, err error) {
	caps := p.gate.Config().Capabilities
	if caps.Auth == nil || !caps.Auth.Auth().Enabled {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	ctx, err = p.gate.Identify(ctx, p.routeCredentials(new(httpapi.Route), r))
	if err != nil || caps.CallerPermissions == nil {
		return false, err
	}
	own, _, err := caps.CallerPermissions(ctx) // an invalid caller has no roles
	return slices.ContainsFunc(own, func(role string) bool { return slices.Contains(roles, role) }), err
}

// LimitRate counts HTTP requests and applies the limits of their callers, except for health checks
// and the files of the console. Requests to the JSON gateway are limited later, as gRPC calls.
func (p *Router) LimitRate(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		page, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		client := p.client(r)
		switch page {
		case "health", "livez", "readyz", "ui":
		case "v3", "v3alpha", "v3beta": // gateway requests are counted as gRPC calls
			p.limits.Attribute(client)
		default:
			if wait, err := p.limits.AdmitHTTP(r, client); err != nil {
				p.recordRejectedReport(r, client, err)
				w.Header().Set("Retry-After", strconv.Itoa(int(wait/time.Second)+1))
				if p.IsEventPath(r.URL.Path) {
					httpapi.WriteStreamError(w, r, err)
				} else {
					httpapi.WriteError(w, err)
				}
				return
			}
		}
		p.limits.MeterHTTP(next, w, r, client)
	})
}

// IsEventPath reports whether path belongs to an event stream of the HTTP API.
func (p *Router) IsEventPath(path string) bool {
	for pattern := range p.eventPaths { // the order has no effect
		if prefix, _, wildcard := strings.Cut(pattern, "{"); path == pattern || wildcard && strings.HasPrefix(path, prefix) {
			return true
		}
	}
	return false
}
