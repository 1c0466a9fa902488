package conn

import (
	"crypto/tls"
	"errors"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/sys/tlserr"
)

// explainHandshake says which side of a failed TLS handshake needs which change. Package tls has
// types for only a few of its errors.
func explainHandshake(err error) (cause, next string) {
	says := func(words string) bool { return strings.Contains(err.Error(), words) }
	header, isPlain := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case isPlain && foreignProtocol(header.RecordHeader[:4]) == proxyClient:
		return proxyClient.Cause, proxyClient.Next
	case says("concord-peer"): // its ALPN protocol
		return "it is a member, and connects to the client port", peerAdvice
	case isPlain:
		return "it does not use TLS", "let this client connect with https://"
	case errors.As(err, new(*tls.CertificateVerificationError)), says("didn't provide a certificate"):
		return "it has no valid client certificate",
			"give this client a current certificate from a CA that the members trust, with the key usage clientAuth " +
				"and its intermediate certificates"
	case tlserr.RejectedCertificate(err) != nil:
		return "its certificate is revoked or not allowed", "if this client should have access, give it a new certificate with an allowed name"
	case says("unsupported versions"), says("no cipher suite"):
		return "it has no TLS version or cipher suite in common with the member",
			"update the TLS library of this client, or allow its version with tls-min-version (concord etcd: also --cipher-suites)"
	case isAlertOfClient(err) && says("expired certificate"):
		return "it takes the member's certificate for expired", "check the clock of this client, and the member's certificate"
	case isAlertOfClient(err) && says("certificate"), says("bad record MAC"): // OpenSSL does not encrypt this alert
		return "it does not trust the member's certificate",
			"if it is a program, give it the CA certificate of the cluster, but never give that to a browser; " +
				"if it has it, let it use a name or address that the member's certificate contains, " +
				"or give the member a certificate of that CA for the name or address that the client uses; " +
				"if an intermediate CA has issued it, append the intermediate certificate to the member's certificate file"
	}
	return "the TLS handshake fails", "check the TLS settings and the certificates of this client"
}

// isHelloCheck recognizes the greeting of SSL 3, which only health checks such as HAProxy's
// ssl-hello-chk still send.
func isHelloCheck(err error) bool { return strings.HasSuffix(err.Error(), "unsupported versions: []") }

const peerAdvice = "give it the peer port in its setting join or peers"

// These refusals describe connections that never get as far as a request.
var (
	tlsClient = &diagnosis.Refusal{
		Reason: "CONNECTION", What: "connections", Kind: kinds.Refusals,
		Cause: "it uses TLS, but this port does not",
		Next:  "let this client connect with http://, or give the member a certificate; if it is a new member, " + peerAdvice,
	}
	proxyClient = &diagnosis.Refusal{
		Reason: "CONNECTION", What: "connections", Kind: kinds.Refusals,
		Cause: "it sends the header of the PROXY protocol", Next: "turn the PROXY protocol off in this load balancer",
	}
	foreignClient = &diagnosis.Refusal{
		Reason: "PROTOCOL", What: "connections", Kind: kinds.StrayRequests,
		Cause: "it uses neither HTTP nor gRPC", Next: "check the address and the protocol of this client",
	}
	silentClient = &diagnosis.Refusal{
		Reason: "SILENT", What: "connections", Kind: kinds.StrayRequests,
		Cause: "it connects, but no handshake or request arrives in time",
		Next:  "check whether this client leaks connections, and check its link for lost packets and the MTU",
	}
)

// foreignProtocol examines the first four bytes of a connection. It returns nil if they can begin
// an HTTP method.
func foreignProtocol(first []byte) *diagnosis.Refusal {
	switch {
	case first[0] == tlsHandshake:
		return tlsClient
	case string(first) == "PROX", string(first) == "\r\n\r\n": // versions 1 and 2
		return proxyClient
	case first[0] < 'A' || first[0] > 'Z':
		return foreignClient
	}
	return nil
}
