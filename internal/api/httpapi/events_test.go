package httpapi

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// pipeResponse is a response whose connection is one end of a pipe.
type pipeResponse struct {
	http.ResponseWriter
	conn net.Conn
}

func (w pipeResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) { return w.conn, nil, nil }

// slowContext simulates a busy machine. After the stream has taken over the connection, the first
// call of Err blocks for longer than the keep-alive interval.
type slowContext struct {
	context.Context
	stream *Stream
	paused atomic.Bool
}

func (c *slowContext) Err() error {
	if c.stream.conn != nil && !c.paused.Swap(true) {
		time.Sleep(2 * KeepAlive)
	}
	return c.Context.Err()
}

// On a busy machine, Stream.Start can take longer than the keep-alive interval. The response must
// still begin with the HTTP header, not with a keep-alive.
func TestHeaderPrecedesKeepAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		streams := new(Streams)
		defer streams.Close()
		s, err := NewRequest(t.Context(), httptest.NewRequest("GET", "/", nil), nil, streams).NewStream(Hooks{})
		if err != nil {
			t.Fatal(err)
		}
		s.ctx = &slowContext{Context: s.ctx, stream: s}
		client, server := net.Pipe()
		started := make(chan error)
		go func() { started <- s.Start(pipeResponse{httptest.NewRecorder(), server}) }()
		if line, err := bufio.NewReader(client).ReadString('\n'); line != "HTTP/1.1 200 OK\r\n" {
			t.Errorf("the response begins with %q, error %v", line, err)
		}
		client.Close()
		if err := <-started; err != nil {
			t.Error(err)
		}
	})
}
