// Package tlserr examines the errors of TLS handshakes.
package tlserr

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
)

// RejectedCertificate returns the certificate of the other process if this process has ended a
// handshake because of it, and otherwise nil. Anyone can have made this certificate.
func RejectedCertificate(err error) *x509.Certificate {
	if failure, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && len(failure.UnverifiedCertificates) > 0 {
		return failure.UnverifiedCertificates[0]
	}
	var rejection interface{ Certificate() *x509.Certificate }
	if errors.As(err, &rejection) {
		return rejection.Certificate()
	}
	return nil
}

// Alerts of RFC 8446, section 6.
const (
	ProtocolVersion       tls.AlertError = 70
	NoApplicationProtocol tls.AlertError = 120
)

// IsAlert reports whether the other process has sent an alert. Package tls does not export the type
// of a received one.
func IsAlert(err error, alert tls.AlertError) bool {
	remote, ok := errors.AsType[*net.OpError](err)
	return ok && remote.Op == "remote error" && remote.Err.Error() == alert.Error()
}
