package conn

import (
	"crypto/tls"
	"errors"
	"strings"
)

// explainHandshake says which side of a failed TLS handshake needs which change. Package tls has
// types for only a few of its errors.
func explainHandshake(err error) (cause, next string) {
	says := func(words string) bool { return strings.Contains(err.Error(), words) }
	switch {
	case errors.As(err, new(tls.RecordHeaderError)):
		return "it does not use TLS", "let this client connect with https://, and give it the CA certificate of the cluster"
	case errors.As(err, new(*tls.CertificateVerificationError)), says("didn't provide a certificate"):
		return "it has no valid client certificate", "give this client a current certificate from a CA that the members trust"
	case isAlertOfClient(err) && says("expired certificate"):
		return "it takes the member's certificate for expired", "check the clock of this client, and the member's certificate"
	case isAlertOfClient(err) && says("certificate"), says("bad record MAC"): // OpenSSL does not encrypt this alert
		return "it does not trust the member's certificate",
			"give this client the CA certificate of the cluster; " +
				"if it has it, let it use a name or address that the member's certificate contains, " +
				"or give the member a certificate of that CA for the name or address that the client uses"
	}
	return "the TLS handshake fails", "check the TLS settings and the certificates of this client"
}
