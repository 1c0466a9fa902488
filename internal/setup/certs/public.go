package certs

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"strings"
	"weak"
)

// WithPublic returns a copy of cfg with a second server certificate, for clients that request one
// of its host names. The certificate's files are reloaded when they change. cfg must come from
// [Source.Server].
func WithPublic(cfg *tls.Config, cert, key string, log *slog.Logger) (*tls.Config, error) {
	public, err := Open(Files{Cert: cert, Key: key}, log)
	if err != nil {
		return nil, err
	}
	if len(public.current.cert.Leaf.DNSNames) == 0 {
		return nil, fmt.Errorf("the certificate %s has no DNS name among its subject alternative names, so no client can request it", cert)
	}
	served.Store(weak.Make(public), nil)
	own := cfg.GetConfigForClient
	cfg = cfg.Clone()
	cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		handshake, err := own(hello)
		// A client that requests [MemberName] always gets the member's own certificate.
		if err != nil || hello.ServerName == "" || strings.EqualFold(hello.ServerName, MemberName) {
			return handshake, err
		}
		if current := public.reload().cert; current.Leaf.VerifyHostname(hello.ServerName) == nil {
			handshake.Certificates = []tls.Certificate{*current}
		}
		return handshake, nil
	}
	return cfg, nil
}
