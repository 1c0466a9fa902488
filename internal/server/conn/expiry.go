package conn

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"time"

	"github.com/concord-kv/concord/internal/setup/certs"
)

// Certificates returns the server certificate chains that cfg and the listeners present by default,
// and the earliest time at which one of the leaf certificates expires.
func Certificates(cfg *tls.Config, listeners []net.Listener) (all []*x509.Certificate, expiry time.Time) {
	add := func(cfg *tls.Config) {
		chain := certs.ChainOf(defaultCertificate(cfg))
		all = append(all, chain...)
		if len(chain) > 0 && (expiry.IsZero() || chain[0].NotAfter.Before(expiry)) {
			expiry = chain[0].NotAfter
		}
	}
	add(cfg)
	for _, l := range listeners {
		_, own := Unwrap(l, nil)
		add(own)
	}
	return all, expiry
}

// Leaves returns the first certificate of each chain that the listeners present by default.
func Leaves(fallback *tls.Config, listeners []net.Listener) (leaves []*x509.Certificate) {
	for _, l := range listeners {
		_, cfg := Unwrap(l, fallback)
		if chain := certs.ChainOf(defaultCertificate(cfg)); len(chain) > 0 {
			leaves = append(leaves, chain[0])
		}
	}
	return leaves
}

func defaultCertificate(cfg *tls.Config) (certificate *tls.Certificate) {
	if cfg == nil {
		return nil
	}
	if cfg.GetCertificate != nil {
		certificate, _ = cfg.GetCertificate(&tls.ClientHelloInfo{})
	}
	if certificate == nil && len(cfg.Certificates) > 0 {
		return &cfg.Certificates[0]
	}
	return certificate
}
