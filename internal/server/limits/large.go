package limits

import (
	"io"
	"net/http"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
)

const (
	// SmallMessage is the size in bytes up to which the server accepts a message without checking how much memory it needs. Such a
	// message is no larger than the buffers of its connection, and uses at most about 2 MiB when it is decoded.
	SmallMessage = 16 << 10
	// LargeMessage is a size in bytes. A larger request must wait until it can reserve memory from [Limits.Requests].
	LargeMessage = 256 << 10
	// RequestCopies is a factor: a large gRPC request needs this many times its size in memory. The server holds both the received
	// bytes and the decoded message.
	RequestCopies = 2
	// requestCopiesJSON is the memory that a large HTTP request needs, as a multiple of the size of its body.
	requestCopiesJSON = 4
)

// largeBody is the body of an HTTP request. Before it reads more than LargeMessage bytes, it waits until there is
// memory for the complete request.
type largeBody struct {
	io.ReadCloser
	open    *connTable
	pool    *Pool
	request *http.Request
	control *http.ResponseController
	// elements counts the operations of a large transaction. It is nil for other requests.
	elements *elementCounter

	read   int64
	waited time.Duration
	memory *Reservation
}

// DelayLargeBodies delays large HTTP requests until there is memory for them. It ignores the requests
// for which isStream returns true, because their bodies consist of many messages.
func (l *Limits) DelayLargeBodies(next http.Handler, isStream func(*http.Request) bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		elements := l.countElements(r)
		if r.Body == nil || r.ContentLength >= 0 && r.ContentLength <= LargeMessage && elements == nil || isStream(r) {
			next.ServeHTTP(w, r)
			return
		}
		b := &largeBody{
			open: l.open, ReadCloser: r.Body, pool: l.Requests, request: r, control: http.NewResponseController(w), elements: elements,
		}
		defer b.release()
		r.Body = b
		next.ServeHTTP(w, r)
	})
}

func (b *largeBody) Read(p []byte) (int, error) {
	if b.read >= LargeMessage && b.memory == nil && b.isLarge() {
		if err := b.wait(); err != nil {
			return 0, err
		}
	}
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	if b.memory != nil {
		if c := b.memory.conn; c != nil {
			c.largeBytes.Add(int64(n))
		}
		if err != nil {
			b.memory.transferred.Store(true)
		}
	}
	if b.elements != nil {
		if err := b.admitElements(p[:n]); err != nil {
			return 0, err
		}
	}
	return n, err
}

func (b *largeBody) isLarge() bool {
	return b.request.ContentLength < 0 || b.request.ContentLength > LargeMessage
}

// wait blocks until it has reserved memory for the request. If the request has no Content-Length, its size is unknown, so wait
// reserves the whole pool.
func (b *largeBody) wait() (err error) {
	size := b.pool.max
	if b.request.ContentLength > 0 {
		size = requestCopiesJSON * b.request.ContentLength
	}
	b.memory, err = b.reserve(b.pool, size)
	return err
}

// reserve blocks until it has reserved size bytes in the pool p.
func (b *largeBody) reserve(p *Pool, size int64) (r *Reservation, err error) {
	c := b.open.get(gate.ConnOfRequest(b.request.Context()))
	start := time.Now()
	r = p.TryReserve(c, size)
	if r == nil {
		r, err = p.Reserve(b.request.Context(), c, size)
		b.waited += time.Since(start)
		_ = b.control.SetReadDeadline(time.Now().Add(bodyGrace)) // the old deadline may have passed
	}
	return r, err
}

func (b *largeBody) release() {
	if b.memory != nil {
		b.pool.Release(b.memory)
	}
	if e := b.elements; e != nil && e.memory != nil {
		e.pool.Release(e.memory)
	}
}
