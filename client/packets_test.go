package client_test

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
)

// pingCounter is a listener that counts the HTTP/2 pings of its clients.
type pingCounter struct {
	net.Listener
	pings atomic.Int64
}

func (l *pingCounter) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return countedConn{conn, l}, nil
}

type countedConn struct {
	net.Conn
	counter *pingCounter
}

func (c countedConn) Read(p []byte) (int, error) {
	const pingHeader = "\x00\x00\x08\x06\x00\x00\x00\x00\x00" // RFC 9113, section 6.7
	n, err := c.Conn.Read(p)
	c.counter.pings.Add(int64(bytes.Count(p[:n], []byte(pingHeader))))
	return n, err
}

// TestCallsWithoutPings checks that a call needs only its request and its response.
func TestCallsWithoutPings(t *testing.T) {
	t.Parallel()
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &pingCounter{Listener: inner}
	addr, _ := serve(t, kvtest.NewModel(kv.Limits{}), server.Config{Listeners: []net.Listener{l}})
	c := open(t, client.Config{Endpoints: []string{addr}})
	const calls = 50
	for range calls {
		if _, err := c.Put(t.Context(), "a", "1"); err != nil {
			t.Fatal(err)
		}
	}
	if n := l.pings.Load(); n > 1 { // on a slow machine, the client can send a keep-alive
		t.Errorf("the client has sent %d pings for %d calls, want at most 1", n, calls)
	}
}
