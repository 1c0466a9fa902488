package conn

import (
	"crypto/tls"
	"errors"
	"net"
)

// Serving selects the protocols and pages that a listener serves.
type Serving uint8

// These constants select what a listener serves. Package server exports and documents them under
// the same names.
const (
	Everything Serving = iota
	OnlyGRPC
	OnlyHTTP
	OnlyHealth
)

type listener struct {
	net.Listener
	tls     *tls.Config
	serving Serving
	// plain is true if the listener accepts connections both with and without TLS.
	plain bool
}

// NewListener attaches a TLS configuration to the listener l; cfg may be nil. If the last argument
// is true, clients can also connect without TLS.
func NewListener(l net.Listener, cfg *tls.Config, what Serving, plain bool) net.Listener {
	return &listener{l, WithProtocols(cfg, what), what, plain}
}

// Unwrap returns the listener and the TLS configuration of a result of [NewListener]. For other
// listeners, it returns l and fallback.
func Unwrap(l net.Listener, fallback *tls.Config) (net.Listener, *tls.Config) {
	if own, ok := l.(*listener); ok {
		return own.Listener, own.tls
	}
	return l, fallback
}

// WithProtocols returns a copy of cfg with the ALPN protocols that the listener needs: HTTP/2 for
// gRPC, HTTP/1.1 for the rest. Its handshakes take turns; see [handshakeTurns]. It returns nil if
// cfg is nil.
func WithProtocols(cfg *tls.Config, what Serving) *tls.Config {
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
	perClient := cfg.GetConfigForClient
	cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if err := awaitTurn(hello); err != nil || perClient == nil {
			return nil, err
		}
		cfg, err := perClient(hello)
		if cfg != nil {
			cfg = cfg.Clone()
			cfg.NextProtos = protocols
		}
		return cfg, err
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

// CloseAll closes listeners. It ignores those that are already closed.
func CloseAll(listeners []net.Listener) error {
	var errs []error
	for _, l := range listeners {
		if err := l.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
