package server

import (
	"crypto/tls"
	"net"

	"github.com/concord-kv/concord/internal/server/conn"
)

// Serving selects the protocols and pages that a listener serves.
type Serving = conn.Serving

// The values of Serving.
const (
	// Everything serves gRPC and HTTP. It is the default.
	Everything = conn.Everything
	// OnlyGRPC serves gRPC, but no HTTP pages.
	OnlyGRPC = conn.OnlyGRPC
	// OnlyHTTP serves all HTTP pages, but not gRPC.
	OnlyHTTP = conn.OnlyHTTP
	// OnlyHealth serves HTTP with only /metrics, /health, /livez and /readyz.
	OnlyHealth = conn.OnlyHealth
)

// Listen wraps l for use in Config.Listeners, with settings that apply only to this port. cfg
// replaces Config.TLS; nil means no TLS. The last argument selects what the port serves, for
// example only metrics.
func Listen(l net.Listener, cfg *tls.Config, what Serving) net.Listener {
	return conn.NewListener(l, cfg, what, false)
}

// ListenOptionalTLS is like [Listen], but clients can also connect without TLS.
func ListenOptionalTLS(l net.Listener, cfg *tls.Config, what Serving) net.Listener {
	return conn.NewListener(l, cfg, what, true)
}
