package server

import (
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"time"
)

// A request is large if its message is larger than the flow-control window of a stream. gRPC then sends a
// WINDOW_UPDATE frame for the whole message, and the client waits for this frame before it sends the rest. The
// server delays the frame until there is memory for the request. Other calls on the same connection continue.
// Source: grpc-go 1.85, inFlow.maybeAdjust.

const (
	// A large gRPC request needs requestCopies times its size in memory, because the server holds
	// both the received bytes and the decoded message. requestCopiesJSON is the same factor for
	// HTTP requests.
	requestCopies     = 2
	requestCopiesJSON = 4
)

const (
	frameWindowUpdate = 8
	windowUpdateBytes = frameHeader + 4
)

// largeMessage is a large message of a client. Its fields are guarded by incompleteSource.mu.
type largeMessage struct {
	cancel      context.CancelFunc // ends the wait for memory; nil if the message did not wait
	reservation *reservation       // nil while the message waits for memory
}

// write sends the frames in p, which come from gRPC. It delays the WINDOW_UPDATE frames of large messages for which
// there is no memory.
func (i *incompleteConn) write(p []byte) (int, error) {
	i.writing.Lock()
	defer i.writing.Unlock()
	frames := p
	if i.large.Load() > 0 {
		if frames = i.delayWindows(p); len(frames) == 0 {
			return len(p), nil
		}
	}
	n, err := i.send(frames)
	i.onWrite(frames[:n])
	if err != nil {
		return min(n, len(p)), err
	}
	return len(p), i.sendWindows()
}

// sendWindows sends the delayed WINDOW_UPDATE frames in i.windows. The caller holds i.writing.
func (i *incompleteConn) sendWindows() error {
	if len(i.windows) == 0 || i.fromServer.headerRead > 0 || i.fromServer.payloadLeft > 0 {
		return nil // the frame of gRPC is not complete; the next write continues it
	}
	_, err := i.send(i.windows)
	i.windows = nil
	return err
}

// delayWindows returns p without the WINDOW_UPDATE frames of messages that must wait for memory.
func (i *incompleteConn) delayWindows(p []byte) []byte {
	var kept []byte
	done := 0 // number of bytes of p that were examined and copied to kept
	f := i.fromServer
	for rest := p; len(rest) > 0; {
		start := len(p) - len(rest) - f.headerRead
		var header bool
		if _, rest, header = f.next(rest); !header || f.frameType() != frameWindowUpdate || f.streamID() == 0 {
			continue
		}
		if start < 0 || len(rest) < 4 {
			continue // gRPC has split the frame between two writes, which is rare
		}
		size := int64(binary.BigEndian.Uint32(rest))
		if size > streamWindow && !i.admitMessage(f.streamID(), size, p[start:start+windowUpdateBytes]) {
			kept = append(kept, p[done:start]...)
			done = start + windowUpdateBytes
		}
	}
	if done == 0 {
		return p
	}
	return append(kept, p[done:]...)
}

// announceMessage is called when the client has sent the length of a message of the call c. The caller holds i.mu.
func (i *incompleteConn) announceMessage(c *pendingCall, size int64) {
	i.endLarge(c) // the server has processed the previous message of the stream
	if size > streamWindow {
		c.large = new(largeMessage)
		i.large.Add(1)
	}
}

// admitMessage reserves memory for a message of the given size. If there is not enough memory, it
// returns false and waits for the memory in the background. The argument window is the
// WINDOW_UPDATE frame for the message; it is then sent after the memory has been reserved.
func (i *incompleteConn) admitMessage(stream uint32, size int64, window []byte) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	c := i.calls[stream]
	if c == nil || c.large == nil || c.large.reservation != nil {
		return true
	}
	if r := i.requests.tryReserve(i.conn, requestCopies*size); r != nil {
		i.setReservation(c, r)
		return true
	}
	ctx, cancel := context.WithCancel(context.Background())
	m := c.large
	m.cancel = cancel
	window = append([]byte(nil), window...)
	i.waiters.Go(func() { i.waitForMemory(ctx, c, m, requestCopies*size, window) })
	return false
}

// waitForMemory reserves size bytes for the large message m of the call c. Then it sends the
// delayed WINDOW_UPDATE frame, so that the client continues to send.
func (i *incompleteConn) waitForMemory(ctx context.Context, c *pendingCall, m *largeMessage, size int64, window []byte) {
	r, err := i.requests.reserve(ctx, i.conn, size)
	if err != nil {
		return // the call has ended
	}
	i.mu.Lock()
	waits := c.large == m // otherwise, the call has ended, and c can be another call
	if waits {
		i.setReservation(c, r)
	}
	i.mu.Unlock()
	if !waits {
		i.requests.release(r)
		return
	}
	i.writing.Lock()
	defer i.writing.Unlock()
	i.windows = append(i.windows, window...)
	_ = i.sendWindows() // after an error, gRPC closes the connection
}

// setReservation records that r is the memory reserved for the large message of the call c. The
// message then no longer counts towards the limit for incomplete messages. The caller holds i.mu.
func (i *incompleteConn) setReservation(c *pendingCall, r *reservation) {
	c.large.reservation = r
	i.charge(c, -c.memory)
	i.setLocked(i.memory)
}

// endLarge releases the memory of the large message of the call c, if any. The caller holds i.mu.
func (i *incompleteConn) endLarge(c *pendingCall) {
	m := c.large
	if m == nil {
		return
	}
	i.large.Add(-1)
	c.large = nil
	if m.cancel != nil {
		m.cancel()
	}
	if m.reservation != nil {
		i.requests.release(m.reservation)
	}
}

// close releases the memory of all calls when the connection has ended.
func (i *incompleteConn) close() {
	i.mu.Lock()
	for _, c := range i.calls {
		i.endLarge(c)
	}
	i.mu.Unlock()
	i.release()
}

// largeBody is the body of an HTTP request. Before it reads more than streamWindow bytes, it waits until there is
// memory for the complete request.
type largeBody struct {
	io.ReadCloser
	pool    *memoryPool
	request *http.Request
	control *http.ResponseController
	// elements counts the operations of a large transaction. It is nil for other requests.
	elements *elementCounter

	read   int64
	waited time.Duration
	memory *reservation
}

// limitBodies delays large HTTP requests until there is memory for them. See [ClientLimits.InFlightBytes].
func (l *limits) limitBodies(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		elements := l.countElements(r)
		if r.Body == nil || r.ContentLength >= 0 && r.ContentLength <= streamWindow && elements == nil || bidirectional[r.URL.Path] || isWebsocket(r) {
			next.ServeHTTP(w, r)
			return
		}
		b := &largeBody{ReadCloser: r.Body, pool: l.requests, request: r, control: http.NewResponseController(w), elements: elements}
		defer b.release()
		r.Body = b
		next.ServeHTTP(w, r)
	})
}

func (b *largeBody) Read(p []byte) (int, error) {
	if b.read >= streamWindow && b.memory == nil && b.isLarge() {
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
	return b.request.ContentLength < 0 || b.request.ContentLength > streamWindow
}

// wait reserves memory for the request: the whole pool if the request has no Content-Length.
func (b *largeBody) wait() (err error) {
	size := b.pool.max
	if b.request.ContentLength > 0 {
		size = requestCopiesJSON * b.request.ContentLength
	}
	b.memory, err = b.reserve(b.pool, size)
	return err
}

// reserve blocks until it has reserved size bytes in the pool p.
func (b *largeBody) reserve(p *memoryPool, size int64) (r *reservation, err error) {
	c := httpConn(b.request.Context())
	start := time.Now()
	if r = p.tryReserve(c, size); r == nil {
		r, err = p.reserve(b.request.Context(), c, size)
		b.waited += time.Since(start)
		_ = b.control.SetReadDeadline(time.Now().Add(bodyGrace)) // the old deadline may have passed
	}
	return r, err
}

func (b *largeBody) release() {
	if b.memory != nil {
		b.pool.release(b.memory)
	}
	if e := b.elements; e != nil && e.memory != nil {
		e.pool.release(e.memory)
	}
}
