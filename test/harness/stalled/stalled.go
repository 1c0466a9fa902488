// Package stalled provides servers that begin a response and never finish it.
package stalled

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

// Beginnings of HTTP responses.
const (
	Silence = ""
	Header  = "HTTP/1.1 200 OK\r\nContent-"
	Body    = "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{"
	// Upgrade makes net/http return a body that ignores the context and the timeout of the client.
	Upgrade = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	// Settings is the first frame of an HTTP/2 server.
	Settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
)

// patience is how long a client may keep a connection before the test fails.
const patience = time.Minute

// Server is a server on the loopback address.
type Server struct {
	// URL begins with http://.
	URL string
	// Closed is closed when the first connection has ended.
	Closed <-chan struct{}
}

// Start starts a server that sends the given text on each connection, and then only reads. If a
// client keeps its connection for a minute, the server closes it, and the test fails.
func Start(t *testing.T, response string) Server {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	closed, setClosed := context.WithCancel(t.Context())
	serve := func(conn net.Conn) {
		defer setClosed()
		context.AfterFunc(t.Context(), func() { _ = conn.Close() })
		defer conn.Close()
		deadline := time.Now().Add(patience)
		_ = conn.SetDeadline(deadline)
		_, _ = conn.Read(make([]byte, 1))
		_, _ = io.WriteString(conn, response)
		_, _ = io.Copy(io.Discard, conn)
		if !time.Now().Before(deadline) {
			t.Errorf("the client has kept its connection for %v after the response %q", patience, response)
		}
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() { serve(conn) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		running.Wait()
	})
	return Server{URL: "http://" + l.Addr().String(), Closed: closed.Done()}
}
