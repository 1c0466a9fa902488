package server

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"strings"
)

// Serving selects the protocols and pages that a listener serves.
type Serving uint8

// The values of Serving.
const (
	// Everything serves gRPC and HTTP. It is the default.
	Everything Serving = iota
	// OnlyGRPC serves gRPC, but no HTTP pages. OnlyHTTP serves all HTTP pages, but not gRPC.
	OnlyGRPC
	OnlyHTTP
	// OnlyHealth serves HTTP with only /metrics, /health, /livez and /readyz.
	OnlyHealth
)

// Listen returns a listener for Config.Listeners that has its own TLS configuration and [Serving].
// cfg replaces Config.TLS; nil means no TLS. One server can thus have ports with and without TLS,
// and a separate port for metrics.
func Listen(l net.Listener, cfg *tls.Config, what Serving) net.Listener {
	return &listener{l, withProtocols(cfg, what), what, false}
}

// ListenOptionalTLS is like [Listen], but clients can also connect without TLS.
func ListenOptionalTLS(l net.Listener, cfg *tls.Config, what Serving) net.Listener {
	return &listener{l, withProtocols(cfg, what), what, true}
}

type listener struct {
	net.Listener
	tls     *tls.Config
	serving Serving
	// The field plain is true if the listener accepts connections both with and without TLS.
	plain bool
}

func withProtocols(cfg *tls.Config, what Serving) *tls.Config {
	if cfg == nil {
		return nil
	}
	// The server selects the first of these protocols that the client offers. gRPC clients offer
	// only HTTP/2. Other clients, such as curl, browsers and Prometheus, offer both protocols. They
	// need HTTP/1, because the server serves its HTTP pages only over HTTP/1.
	protocols := []string{"http/1.1", "h2"}
	switch what {
	case OnlyGRPC:
		protocols = []string{"h2"}
	case OnlyHTTP, OnlyHealth:
		protocols = []string{"http/1.1"}
	}
	cfg = cfg.Clone()
	cfg.NextProtos = protocols
	if perClient := cfg.GetConfigForClient; perClient != nil {
		cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			cfg, err := perClient(hello)
			if cfg != nil {
				cfg = cfg.Clone()
				cfg.NextProtos = protocols
			}
			return cfg, err
		}
	}
	return cfg
}

// allows returns an error if the listener does not serve the protocol of a
// connection: HTTP/2 if http2 is true, otherwise HTTP/1.
func (what Serving) allows(http2 bool) error {
	switch {
	case http2 && what >= OnlyHTTP:
		return errors.New("this address serves only HTTP/1, but the client uses HTTP/2 (gRPC)")
	case !http2 && what == OnlyGRPC:
		return errors.New("this address serves only gRPC, but the client uses HTTP/1")
	}
	return nil
}

type healthOnlyKey struct{}

func contextWithServing(ctx context.Context, c net.Conn) context.Context {
	if s, ok := c.(*conn); ok && s.serving == OnlyHealth {
		ctx = context.WithValue(ctx, healthOnlyKey{}, true)
	}
	return ctx
}

// healthOnlyFilter handles requests to OnlyHealth listeners: it returns status
// 404 for all pages except health and metrics.
type healthOnlyFilter struct{ next http.Handler }

func (l healthOnlyFilter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if only, _ := r.Context().Value(healthOnlyKey{}).(bool); only {
		page, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		switch page {
		case "metrics", "health", "livez", "readyz":
		default:
			http.NotFound(w, r)
			return
		}
	}
	l.next.ServeHTTP(w, r)
}
