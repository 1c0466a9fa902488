package conn

import (
	"context"
	"errors"
	"net"

	"google.golang.org/grpc/credentials"
)

// Credentials are gRPC transport credentials that perform no handshake. They give gRPC the result
// of the TLS handshake that the [Splitter] has already completed.
type Credentials struct{}

// ServerHandshake returns the TLS state of c. The handshake is already complete.
func (Credentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if s, ok := c.(*conn); ok && s.tls != nil {
		return c, credentials.TLSInfo{
			State:          *s.tls,
			CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
		}, nil
	}
	return c, nil, nil
}

// ClientHandshake is not supported.
func (Credentials) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.ErrUnsupported
}

// Info returns the protocol name.
func (Credentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "split"}
}

// Clone returns c, which has no state.
func (c Credentials) Clone() credentials.TransportCredentials { return c }

// OverrideServerName does nothing on a server.
func (Credentials) OverrideServerName(string) error { return nil }
