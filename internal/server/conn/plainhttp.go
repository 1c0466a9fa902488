package conn

import (
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/server/grpcwire"
)

// tlsRequired has the form of an error of the HTTP API, so that the libraries can show it too.
const tlsRequired = `{"code":"unavailable","message":"this port requires TLS",` +
	`"next":"connect with https://","reason":"OTHER","outcome":"none"}` + "\n"

// answerPlainHTTP tells a client that the port requires TLS, if err shows that it has sent an HTTP
// request instead of a handshake. Other protocols, such as gRPC, could not read the answer.
func answerPlainHTTP(err error) {
	header, isPlain := errors.AsType[tls.RecordHeaderError](err)
	if !isPlain || header.Conn == nil {
		return
	}
	first := header.RecordHeader[:len(grpcwire.Preface)]
	if foreignProtocol(first) != nil || string(first) == grpcwire.Preface {
		return
	}
	// The error does not matter, because the connection is closed in any case.
	_, _ = fmt.Fprintf(header.Conn, "HTTP/1.1 400 Bad Request\r\n%s: true\r\nContent-Type: application/json\r\n"+
		"Content-Length: %d\r\nConnection: close\r\n\r\n%s", wire.TLSRequiredHeader, len(tlsRequired), tlsRequired)
}
