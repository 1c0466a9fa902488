package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"runtime"
	"time"
)

// maxTurn ends the turn of a handshake that waits for something else, such as a certificate from a
// callback of the embedding program.
const maxTurn = 20 * time.Millisecond

// handshakeTurns limits the TLS handshakes that compute at the same time to half of the cores.
// Go runs ready goroutines in order, so Raft and the connected clients would otherwise wait for the
// handshakes of all clients that arrive together.
type handshakeTurns chan struct{}

func newHandshakeTurns() handshakeTurns {
	return make(handshakeTurns, max(1, runtime.GOMAXPROCS(0)/2))
}

func (turns handshakeTurns) take(ctx context.Context) (end func(), _ error) {
	select {
	case turns <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	expiry := time.AfterFunc(maxTurn, func() { <-turns })
	return func() {
		if expiry.Stop() {
			<-turns
		}
	}, nil
}

var errNoTurn = errors.New("too many TLS handshakes are waiting")

// turnConn is the connection below TLS. It holds a turn from the end of the ClientHello until the
// server responds, which covers the key exchange and the signature. It thus never holds a turn
// while it waits for the client.
//
// Only the goroutine of the handshake changes the fields.
type turnConn struct {
	net.Conn
	turns   handshakeTurns
	endTurn func() // nil without a turn
	gaveUp  bool   // the handshake has timed out in the queue
}

// handshake runs the server's side of a TLS handshake. cfg must come from [WithProtocols].
func (turns handshakeTurns) handshake(ctx context.Context, raw net.Conn, cfg *tls.Config) (*tls.Conn, error) {
	c := &turnConn{Conn: raw, turns: turns}
	defer c.release()
	secure := tls.Server(c, cfg)
	err := secure.HandshakeContext(ctx)
	if c.gaveUp {
		return nil, errNoTurn // instead of a timeout, which would blame the client
	}
	return secure, err
}

// awaitTurn waits until the handshake of hello may continue.
func awaitTurn(hello *tls.ClientHelloInfo) (err error) {
	if c, ok := hello.Conn.(*turnConn); ok && c.endTurn == nil { // WithProtocols can be applied twice
		c.endTurn, err = c.turns.take(hello.Context())
		c.gaveUp = err != nil
	}
	return err
}

func (c *turnConn) Write(p []byte) (int, error) {
	c.release()
	return c.Conn.Write(p)
}

func (c *turnConn) release() {
	if c.endTurn != nil {
		c.endTurn()
		c.endTurn = nil
	}
}
