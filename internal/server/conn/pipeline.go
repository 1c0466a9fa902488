package conn

import (
	"context"
	"net"
	"sync/atomic"
	"time"
)

// pipelineGuard ends an HTTP connection that nothing reads any more.
//
// While a handler runs, net/http detects a disconnect with a read of one byte. If the client sends
// a byte instead, net/http stops reading until the handler returns. An idle watch would then
// outlive its client forever.
type pipelineGuard struct {
	end   func() // set by HTTPContext before the first read of net/http
	timer atomic.Pointer[time.Timer]
}

// HTTPContext returns the parent context of the requests on a connection. It is for the field
// ConnContext of an HTTP server.
func HTTPContext(parent context.Context, raw net.Conn) context.Context {
	c, ok := raw.(*conn)
	if !ok {
		return parent
	}
	ctx, cancel := context.WithCancel(parent)
	c.account.AfterAbort(cancel) // net/http notices no closed socket while a body is unread
	c.pipeline.end = func() {
		_ = c.Close() // first, so that an incomplete response does not look complete
		cancel()
	}
	return ctx
}

// afterRead starts the timer if a read of n bytes into buffer may have been the last one.
func (g *pipelineGuard) afterRead(buffer []byte, n int) {
	if len(buffer) == 1 && n == 1 && g.end != nil {
		g.timer.Store(time.AfterFunc(lostClientTime, g.end))
	}
}

// stop stops the timer, because the connection is read again or closed.
func (g *pipelineGuard) stop() {
	if timer := g.timer.Swap(nil); timer != nil {
		timer.Stop()
	}
}
