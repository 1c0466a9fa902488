package gate

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strings"
)

// Client describes the sender of a request.
type Client struct {
	Credentials
	Origin
}

// Credentials contains the proofs of identity of a request. The zero value is anonymous.
type Credentials struct {
	// Token is a login token or an access token. It is not verified yet.
	Token string
	// HasToken is true if the request has a token, even an empty one. Certificate is then ignored.
	HasToken bool
	// Certificate is the common name of the verified client certificate, or "".
	Certificate string
}

// TokenCredentials returns the credentials in the value of a header such as Authorization. The
// scheme "Bearer" before the token is optional.
func TokenCredentials(header string) Credentials {
	const bearer = "Bearer " // case-insensitive: RFC 9110, section 11.1
	if len(header) > len(bearer) && strings.EqualFold(header[:len(bearer)], bearer) {
		header = header[len(bearer):]
	}
	return Credentials{Token: header, HasToken: true}
}

// CertificateCredentials returns the credentials that the client certificate of a TLS connection
// provides. state is nil for a connection without TLS.
func CertificateCredentials(state *tls.ConnectionState) Credentials {
	if state != nil {
		for _, chain := range state.VerifiedChains {
			if len(chain) > 0 {
				return Credentials{Certificate: chain[0].Subject.CommonName}
			}
		}
	}
	return Credentials{}
}

// Origin describes how a request has reached the server.
type Origin struct {
	// Addr is the address of the client, or nil if it is unknown.
	Addr net.Addr
	// Conn is the client's connection, or 0 if it is unknown.
	Conn      ConnID
	Interface Interface
}

// Interface is one of the APIs of a server.
type Interface uint8

// The values of Interface.
const (
	GRPC    Interface = iota
	Gateway           // etcd's JSON gateway
	HTTP
)

// TextAddr is a client address that is known only as text, such as "10.0.0.1:4711".
type TextAddr string

func (TextAddr) Network() string { return "tcp" }

func (a TextAddr) String() string { return string(a) }

// ConnID identifies a client connection of a server. IDs start at 1 and are not used again.
type ConnID uint64

// ConnOf returns the connection ID that a local address carries, or 0. The ID travels in the
// address because gRPC and net/http do not give handlers the connection itself.
func ConnOf(local net.Addr) ConnID {
	if a, ok := local.(interface{ ConnID() ConnID }); ok {
		return a.ConnID()
	}
	return 0
}

// ConnOfRequest returns the connection of the HTTP request with the context ctx, or 0.
func ConnOfRequest(ctx context.Context) ConnID {
	local, _ := ctx.Value(http.LocalAddrContextKey).(net.Addr)
	return ConnOf(local)
}
