// Package conn accepts the client connections of a server. It does the TLS handshake, detects
// whether a client uses gRPC or HTTP/1, and reports the traffic of each connection to package
// limits.
package conn

import (
	"bytes"
	"crypto/tls"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/grpc/codes"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/limits"
)

// HeaderBytes is the maximum size of the headers of a request. Tokens are the largest headers.
const HeaderBytes = 64 << 10

type conn struct {
	net.Conn
	// peeked contains the bytes that were read to detect the protocol. The next Read returns them.
	peeked    []byte
	tls       *tls.ConnectionState // nil without TLS
	serving   Serving
	account   *limits.Account
	closeOnce sync.Once
	// traffic and parser are set only for gRPC connections. They need no lock, because they are set
	// before other goroutines use the connection.
	traffic *traffic
	parser  *grpcwire.Parser
	// withheld contains the bytes that were received, and that the parser has not read yet.
	withheld []byte
	// pipeline acts only on HTTP connections.
	pipeline pipelineGuard
	// isForeign is true if the connection was already counted for its unknown protocol.
	isForeign bool
	// onClose is nil until a TLS handshake has succeeded.
	onClose func()
}

// Read returns the peeked bytes first.
func (c *conn) Read(p []byte) (int, error) {
	if len(c.peeked) > 0 {
		n := copy(p, c.peeked)
		c.peeked = c.peeked[n:]
		return n, nil
	}
	c.pipeline.stop()
	if c.parser != nil {
		return c.readFrames(p)
	}
	n, err := c.Conn.Read(p)
	c.pipeline.afterRead(p, n)
	c.account.ReceivedHTTP(int64(n))
	return n, err
}

// readFrames passes as much data to gRPC as the parser permits.
func (c *conn) readFrames(p []byte) (int, error) {
	c.parser.BeforeRead()
	if len(c.withheld) > 0 {
		n := copy(p, c.withheld)
		n -= len(c.parser.OnRead(p[:n]))
		c.withheld = c.withheld[n:]
		if len(c.withheld) == 0 {
			c.withheld = nil
		}
		return n, nil
	}
	n, err := c.Conn.Read(p)
	c.traffic.received.Add(uint64(n))
	if rest := c.parser.OnRead(p[:n]); len(rest) > 0 {
		c.withheld = bytes.Clone(rest)
		return n - len(rest), nil // a later read of the socket repeats its error
	}
	return n, err
}

// Write closes the connection if the client does not read the data in time.
func (c *conn) Write(p []byte) (n int, err error) {
	n, err = c.account.Write(c.Conn, p)
	if c.parser != nil {
		c.traffic.sent.Add(uint64(n))
		c.parser.OnWrite(p[:n])
	} else if r := refusalIn(p); r != nil && !c.isForeign {
		c.account.RefusedRequest(r)
	}
	return n, err
}

// Close closes the connection, which then no longer counts for the connection limits.
func (c *conn) Close() error {
	c.closeOnce.Do(func() {
		if c.parser != nil {
			c.parser.Close()
		}
		c.pipeline.stop()
		c.account.Release()
		if c.onClose != nil {
			c.onClose()
		}
	})
	return c.Conn.Close()
}

func (c *conn) LocalAddr() net.Addr { return localAddr{c.Conn.LocalAddr(), c} }

// localAddr is the local address of a client connection, with a pointer to that connection. It lets
// request handlers, which receive only the addresses, find the connection; see [gate.ConnOf].
type localAddr struct {
	net.Addr
	conn *conn
}

func (a localAddr) ConnID() gate.ConnID { return a.conn.account.ID() }

func (a localAddr) Parser() *grpcwire.Parser { return a.conn.parser }

// TrackHTTP records whether a connection has a request in progress; see [http.Server.ConnState].
func TrackHTTP(raw net.Conn, state http.ConnState) {
	c, ok := raw.(*conn)
	if !ok {
		return
	}
	switch state {
	case http.StateActive:
		c.account.RequestStarted()
	case http.StateIdle:
		c.account.RequestEnded()
	}
}

// Describe returns the TLS state of the connection of r, or nil without TLS. It also returns the
// protocols and pages that the listener of this connection serves. Use it instead of
// [http.Request.TLS], which is unset because the TLS handshake ends before net/http receives the
// connection.
func Describe(r *http.Request) (*tls.ConnectionState, Serving) {
	if a, ok := r.Context().Value(http.LocalAddrContextKey).(localAddr); ok {
		return a.conn.tls, a.conn.serving
	}
	return nil, Everything
}

// RefuseGRPC answers gRPC calls that arrive over HTTP/1 with advice, and passes other requests to
// next. A proxy sends such calls if it offers both protocols.
func RefuseGRPC(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") || strings.HasPrefix(r.URL.Path, "/v1/") {
			next.ServeHTTP(w, r)
			return
		}
		if a, ok := r.Context().Value(http.LocalAddrContextKey).(localAddr); ok {
			a.conn.account.Refused("it sends gRPC over HTTP/1", limits.ProtocolAdvice)
		}
		h := w.Header()
		h.Set("Connection", "close") // or net/http would wait for the end of a stream of requests
		h.Set("Content-Type", "application/grpc")
		h.Set("Grpc-Status", strconv.Itoa(int(codes.Unimplemented)))
		h.Set("Grpc-Message", "the member has received this gRPC call over HTTP/1; "+limits.ProtocolAdvice)
	})
}
