// Package tlserr examines the errors of TLS handshakes.
package tlserr

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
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
