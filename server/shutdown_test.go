package server

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/concord-kv/concord"
)

// lateListener stops the server while the server admits a connection. The admission and Close are
// slow.
type lateListener struct {
	*bufconn.Listener
	stop   func()
	closed atomic.Bool
}

type lateConn struct {
	net.Conn
	from *lateListener
}

func (l *lateListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return lateConn{c, l}, err
}

func (c lateConn) RemoteAddr() net.Addr {
	c.from.stop()
	time.Sleep(100 * time.Millisecond)
	return c.Conn.RemoteAddr()
}

func (c lateConn) Close() error {
	time.Sleep(100 * time.Millisecond)
	c.from.closed.Store(true)
	return c.Conn.Close()
}

func TestRunClosesLateConnection(t *testing.T) {
	t.Parallel()
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	ctx, stop := context.WithCancel(t.Context())
	l := &lateListener{Listener: bufconn.Listen(1024), stop: stop}
	s, err := New(node, node, Config{Listeners: []net.Listener{l}})
	if err != nil {
		t.Fatal(err)
	}
	go func() { _, _ = l.DialContext(t.Context()) }()
	if err := s.Run(ctx); err != nil || !l.closed.Load() {
		t.Errorf("Run returned %v; the connection is closed: %v", err, l.closed.Load())
	}
}
