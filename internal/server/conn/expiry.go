package conn

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"time"
)

// CertificateExpiry returns the earliest expiry time of the certificates of cfg and of the listeners,
// or the zero time without TLS.
func CertificateExpiry(cfg *tls.Config, listeners []net.Listener) time.Time {
	first := certificateExpiry(cfg)
	for _, l := range listeners {
		_, own := Unwrap(l, nil)
		if ends := certificateExpiry(own); first.IsZero() || !ends.IsZero() && ends.Before(first) {
			first = ends
		}
	}
	return first
}

// certificateExpiry returns the time at which the default certificate of cfg expires, or the zero
// time without a certificate.
func certificateExpiry(cfg *tls.Config) time.Time {
	if cfg == nil {
		return time.Time{}
	}
	var certificate *tls.Certificate
	if cfg.GetCertificate != nil {
		certificate, _ = cfg.GetCertificate(&tls.ClientHelloInfo{})
	}
	if certificate == nil && len(cfg.Certificates) > 0 {
		certificate = &cfg.Certificates[0]
	}
	if certificate == nil || len(certificate.Certificate) == 0 {
		return time.Time{}
	}
	leaf := certificate.Leaf
	if leaf == nil {
		var err error
		if leaf, err = x509.ParseCertificate(certificate.Certificate[0]); err != nil {
			return time.Time{}
		}
	}
	return leaf.NotAfter
}
