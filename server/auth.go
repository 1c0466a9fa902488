package server

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/telemetry/metrics"
	"github.com/concord-kv/concord/kv"
)

// AuthConfig configures login tokens.
type AuthConfig struct {
	// Token is etcd's --auth-token: "simple" (the default), or "jwt" with options, as in
	// jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m. It must be equal on all members.
	Token string
	// TTL is how long a simple token is valid after its last use; default 5 min, as in etcd.
	TTL time.Duration
	// Required makes the server reject all calls except health and version until authentication is
	// on. It also rejects calls that disable authentication. The member must support users.
	Required bool
}

// Check returns an error if the token configuration is invalid. It reads the key files.
func (c AuthConfig) Check() error {
	_, err := c.tokens()
	return err
}

func (c AuthConfig) tokens() (gate.Tokens, error) { return gate.ParseTokens(c.Token, c.TTL) }

// routes contains the HTTP pages of a member. Each page is registered with the right that its
// callers need while authentication is on.
type routes struct {
	mux  *http.ServeMux
	gate *gate.Gate
	// requirements maps each URL pattern to its access rule: "nothing", "user", "right" or "method"
	// (the gRPC method checks the rights). Only tests read this map.
	requirements map[string]string
	// The field rest contains the routes that end with a parameter, such as a key. The map key is
	// the path prefix before this parameter.
	rest map[string]restRoutes
	// apiRoutes contains the routes of Concord's own API. Only tests read it.
	apiRoutes []httpapi.Route
	// eventPaths contains the paths of event streams, which accept the login token in a cookie.
	eventPaths map[string]bool
	streams    *httpapi.Streams
	incomplete *incompleteLimit
	metrics    *metrics.Metrics
}

func newRoutes(g *gate.Gate, m *metrics.Metrics) *routes {
	p := &routes{
		mux: http.NewServeMux(), gate: g, requirements: map[string]string{},
		rest: map[string]restRoutes{}, eventPaths: map[string]bool{}, streams: new(httpapi.Streams), metrics: m,
	}
	p.streams.AddMemory = func(ctx context.Context, bytes int64) (func(), error) { return p.streamMemory(ctx).Add(bytes) }
	return p
}

// public serves a page to all clients.
func (p *routes) public(pattern string, h http.HandlerFunc) {
	p.requirements[strings.TrimSuffix(pattern, "{$}")] = "nothing"
	p.mux.HandleFunc(pattern, h)
}

// requireMethodRights registers a handler that forwards requests to gRPC methods. These methods
// check the rights of the caller.
func (p *routes) requireMethodRights(pattern string, h http.Handler) {
	p.requirements[pattern] = "method"
	p.mux.Handle(pattern, h)
}

// requireRight registers an HTTP handler that only callers with the given right may use.
func (p *routes) requireRight(pattern string, need kv.Right, h http.Handler) {
	p.requirements[pattern] = "right"
	p.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		switch _, err := p.gate.Authorize(r.Context(), headerCredentials(r), need); {
		case err == nil:
			h.ServeHTTP(w, r)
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
