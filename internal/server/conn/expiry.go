package conn

import (
	"crypto/tls"
	"crypto/x509"
	"net"
)

// FirstToExpire returns one of the certificates of cfg and of the listeners, or nil without TLS.
func FirstToExpire(cfg *tls.Config, listeners []net.Listener) *x509.Certificate {
	first := defaultCertificate(cfg)
	for _, l := range listeners {
		_, own := Unwrap(l, nil)
		if c := defaultCertificate(own); first == nil || c != nil && c.NotAfter.Before(first.NotAfter) {
			first = c
		}
	}
	return first
}

func defaultCertificate(cfg *tls.Config) *x509.Certificate {
	if cfg == nil {
		return nil
	}
	var certificate *tls.Certificate
	if cfg.GetCertificate != nil {
		certificate, _ = cfg.GetCertificate(&tls.ClientHelloInfo{})
	}
	if certificate == nil && len(cfg.Certificates) > 0 {
		certificate = &cfg.Certificates[0]
	}
	if certificate == nil || len(certificate.Certificate) == 0 {
		return nil
	}
	leaf := certificate.Leaf
	if leaf == nil {
		var err error
		if leaf, err = x509.ParseCertificate(certificate.Certificate[0]); err != nil {
			return nil
		}
	}
	return leaf
}
