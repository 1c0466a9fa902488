package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// ConnectFailure is the reason why an endpoint could not serve a call. Test for it with
// [errors.Is]: the error of a call can wrap one reason for each endpoint. Later versions can add
// reasons.
type ConnectFailure string

// The reasons for the failure of a connection.
const (
	ErrUnreachable  ConnectFailure = "no connection"
	ErrNoLogin      ConnectFailure = "no login with the JWT source"
	ErrNoHandshake  ConnectFailure = "the server accepts connections, but does not complete the handshake"
	ErrNoResponse   ConnectFailure = "the server has not responded in time"
	ErrStarting     ConnectFailure = "the member is starting"
	ErrOtherCluster ConnectFailure = "the member belongs to another cluster" // see [Config.ClusterID]

	ErrOtherProtocol ConnectFailure = "the server uses another protocol"
	ErrOnlyHTTP2     ConnectFailure = "the server does not accept HTTP/1.1"
	ErrTLSRequired   ConnectFailure = "the server requires TLS"
	ErrNoTLS         ConnectFailure = "the server does not use TLS"

	ErrServerCertUntrusted ConnectFailure = "the certificate of the server has an unknown authority"
	ErrServerCertExpired   ConnectFailure = "the certificate of the server has expired or is not valid yet"
	ErrServerCertName      ConnectFailure = "the certificate of the server is for another name"

	ErrClientCertRequired  ConnectFailure = "the server requires a client certificate"
	ErrClientCertUntrusted ConnectFailure = "the server does not know the authority of the client certificate"
	ErrClientCertExpired   ConnectFailure = "the client certificate has expired"
	ErrClientCertRejected  ConnectFailure = "the server rejects the client certificate"
)

func (f ConnectFailure) Error() string { return string(f) }

// libraryFailures recognizes connection errors by their message, because gRPC and the standard
// library have no types for these errors. The first entry that matches applies.
var libraryFailures = []struct {
	text   string
	reason ConnectFailure
}{
	{"tls: certificate required", ErrClientCertRequired},
	{"tls: unknown certificate authority", ErrClientCertUntrusted},
	{"tls: expired certificate", ErrClientCertExpired},
	{"tls: bad certificate", ErrClientCertRejected},
	{`malformed HTTP response "\x15`, ErrTLSRequired},
	{`malformed HTTP response "\x00`, ErrOnlyHTTP2},
	{": EOF", ErrOtherProtocol},
	{"use of closed network connection", ErrNoHandshake},
	{"handshake failed: context deadline exceeded", ErrNoHandshake},
	{"server preface", ErrOtherProtocol},
	{"handshake failed", ErrOtherProtocol},
	{"frame too large", ErrOtherProtocol},
	{"malformed HTTP", ErrOtherProtocol},
}

// classify returns the [ConnectFailure] for an error of a connection, or nil if the error does not
// show one.
func classify(err error) error {
	if reason, ok := errors.AsType[ConnectFailure](err); ok {
		return reason
	}
	if reason := classifyHandshake(err); reason != nil {
		return reason
	}
	op, ok := errors.AsType[*net.OpError](err)
	switch {
	case ok && op.Op == "dial":
		return ErrUnreachable
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, errTimeout):
		return ErrNoResponse
	}
	text := err.Error()
	for _, f := range libraryFailures {
		if strings.Contains(text, f.text) {
			return f.reason
		}
	}
	return nil
}

// classifyHandshake is like classify, but recognizes only the errors with which the client itself
// aborts a TLS handshake, such as an untrusted server certificate. err can be nil.
func classifyHandshake(err error) error {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)), errors.Is(err, certs.ErrOtherAuthority):
		return ErrServerCertUntrusted
	case ok && invalid.Reason == x509.Expired:
		return ErrServerCertExpired
	case errors.As(err, new(x509.HostnameError)):
		return ErrServerCertName
	case errors.As(err, new(tls.RecordHeaderError)), errors.Is(err, http.ErrSchemeMismatch):
		return ErrNoTLS
	}
	return nil
}

// isInvalidCertificate also recognizes rare faults of a certificate that have no ConnectFailure.
func isInvalidCertificate(err error) bool {
	return strings.Contains(err.Error(), "tls: failed to verify certificate")
}

// startingReason returns what a starting member waits for, or "".
func startingReason(err error) string {
	_, reason, _ := strings.Cut(fmt.Sprint(err), wire.StartingPrefix)
	return reason
}

func unavailable(message string, causes ...error) *kv.Error {
	return &kv.Error{Code: kv.Unavailable, Message: message, Err: errors.Join(causes...)}
}

// unreachable returns the error of a call that failed at all endpoints. cause can be nil.
func unreachable(missed []error, cause error) error {
	var why []string
	causes := []error{errNotSent, cause}
	for _, err := range missed {
		if errors.Is(err, ErrNoLogin) { // the endpoints are not the cause
			return err
		}
		why = append(why, strings.TrimPrefix(err.Error(), nothingDone))
		causes = append(causes, err)
		if !errors.As(err, new(ConnectFailure)) {
			causes = append(causes, ErrUnreachable)
		}
	}
	return unavailable(noneReached+strings.Join(why, "; "), causes...)
}

const (
	nothingDone = "nothing was done: "
	noneReached = "no endpoint can be reached; " + nothingDone
)
