package conn

import (
	"container/list"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"runtime"
	"sync"
	"time"
)

// maxTurn ends the turn of a handshake that waits for something else, such as a certificate from a
// callback of the embedding program.
const maxTurn = 20 * time.Millisecond

// handshakeTurns limits the TLS handshakes that compute at the same time to half of the cores.
// Go runs ready goroutines in order, so Raft and the connected clients would otherwise wait for the
// handshakes of all clients that arrive together.
//
// The newest handshake gets the next turn. Clients give up after some time and connect again, so
// the front of a long queue would contain only handshakes whose clients have left.
type handshakeTurns struct {
	mu      sync.Mutex
	free    int
	waiting list.List // of channels, which are closed to pass a turn; the newest is last
}

func newHandshakeTurns() *handshakeTurns {
	return &handshakeTurns{free: max(1, runtime.GOMAXPROCS(0)/2)}
}

func (turns *handshakeTurns) take(ctx context.Context) (end func(), _ error) {
	if err := turns.wait(ctx); err != nil {
		return nil, err
	}
	expiry := time.AfterFunc(maxTurn, turns.pass)
	return func() {
		if expiry.Stop() {
			turns.pass()
		}
	}, nil
}

// wait returns nil when the caller has a turn.
func (turns *handshakeTurns) wait(ctx context.Context) error {
	turns.mu.Lock()
	if turns.free > 0 {
		turns.free--
		turns.mu.Unlock()
		return nil
	}
	passed := make(chan struct{})
	place := turns.waiting.PushBack(passed)
	turns.mu.Unlock()

	select {
	case <-passed:
		return nil
	case <-ctx.Done():
	}
	turns.mu.Lock()
	defer turns.mu.Unlock()
	select {
	case <-passed: // just after the end of ctx
		return nil
	default:
		turns.waiting.Remove(place)
		return ctx.Err()
	}
}

// pass ends a turn.
func (turns *handshakeTurns) pass() {
	turns.mu.Lock()
	defer turns.mu.Unlock()
	if newest := turns.waiting.Back(); newest != nil {
		close(turns.waiting.Remove(newest).(chan struct{}))
	} else {
		turns.free++
	}
}

var errNoTurn = errors.New("too many TLS handshakes are waiting")

// turnConn is the connection below TLS. It holds a turn from the end of the ClientHello until the
// server responds, which covers the key exchange and the signature. It thus never holds a turn
// while it waits for the client.
//
// Only the goroutine of the handshake changes the fields.
type turnConn struct {
	net.Conn
	turns   *handshakeTurns
	endTurn func() // nil without a turn
	gaveUp  bool   // the handshake has timed out in the queue
}

// handshake runs the server's side of a TLS handshake. cfg must come from [WithProtocols].
func (turns *handshakeTurns) handshake(ctx context.Context, raw net.Conn, cfg *tls.Config) (*tls.Conn, error) {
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
