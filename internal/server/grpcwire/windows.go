package grpcwire

import (
	"context"
	"encoding/binary"

	"github.com/concord-kv/concord/internal/server/limits"
)

// A request is large if its message is larger than the flow-control window of a stream. gRPC then sends a
// WINDOW_UPDATE frame for the whole message, and the client waits for this frame before it sends the rest. The
// server delays the frame until there is memory for the request. Other calls on the same connection continue.
// Source: grpc-go 1.85, inFlow.maybeAdjust.

const (
	frameWindowUpdate = 8
	windowUpdateBytes = frameHeader + 4
)

// largeMessage tracks the memory reservation for one large gRPC message from a client. Its fields are guarded by Parser.mu.
type largeMessage struct {
	cancel      context.CancelFunc  // ends the wait for memory; nil if the message did not wait
	reservation *limits.Reservation // nil while the message waits for memory
}

// Write sends the frames in p, which come from gRPC. It delays the WINDOW_UPDATE frames of large messages for which
// there is no memory.
func (i *Parser) Write(p []byte) (int, error) {
	i.writing.Lock()
	defer i.writing.Unlock()
	frames := p
	if i.large.Load() > 0 {
		frames = i.delayWindows(p)
		if len(frames) == 0 {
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
func (i *Parser) sendWindows() error {
	if len(i.windows) == 0 || i.fromServer.headerRead > 0 || i.fromServer.payloadLeft > 0 {
		// There is nothing to send, or gRPC is in the middle of writing a frame. A WINDOW_UPDATE frame that was sent now would corrupt
		// that frame.
		return nil
	}
	_, err := i.send(i.windows)
	i.windows = nil
	return err
}

// delayWindows keeps a client from sending a large message until there is memory for it. To do so, it removes the message's HTTP/2
// WINDOW_UPDATE frame from the outgoing data p, and returns the rest. The frame is sent later.
func (i *Parser) delayWindows(p []byte) []byte {
	var kept []byte
	done := 0 // number of bytes of p that were examined and copied to kept
	f := i.fromServer
	for rest := p; len(rest) > 0; {
		start := len(p) - len(rest) - f.headerRead
		var header bool
		_, rest, header = f.next(rest)
		if !header || f.frameType() != frameWindowUpdate || f.streamID() == 0 {
			continue
		}
		if start < 0 || len(rest) < 4 {
			continue // gRPC has split the frame between two writes, which is rare
		}
		size := int64(binary.BigEndian.Uint32(rest))
		if size > StreamWindow && !i.admitMessage(f.streamID(), size, p[start:start+windowUpdateBytes]) {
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
func (i *Parser) announceMessage(c *pendingCall, size int64) {
	i.endLarge(c) // the server has processed the previous message of the stream
	if c.announced.count == 0 {
		i.unannounced--
	}
	c.announced.count++
	c.announced.wake()
	if size > StreamWindow && i.internals.tested {
		c.large = new(largeMessage)
		i.large.Add(1)
	}
}

// admitMessage reports whether the client may send the rest of a large message now. It tries to reserve the memory for it.
func (i *Parser) admitMessage(stream uint32, size int64, window []byte) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	c := i.calls[stream]
	if c == nil || c.large == nil || c.large.reservation != nil {
		return true
	}
	if r := i.limits.Requests.TryReserve(i.account, limits.RequestCopies*size); r != nil {
		i.setReservation(c, r)
		return true
	}
	// There is no memory for the client's message yet, so wait for it in a goroutine. That goroutine then sends the HTTP/2
	// WINDOW_UPDATE frame that lets the client send the rest.
	ctx, cancel := context.WithCancel(context.Background())
	m := c.large
	m.cancel = cancel
	window = append([]byte(nil), window...)
	i.limits.Go(func() { i.waitForMemory(ctx, c, m, limits.RequestCopies*size, window) })
	return false
}

// waitForMemory waits until it can reserve memory for m, a large incoming message. It then lets the client send the rest of m, by
// sending the given HTTP/2 WINDOW_UPDATE frame.
func (i *Parser) waitForMemory(ctx context.Context, c *pendingCall, m *largeMessage, size int64, window []byte) {
	r, err := i.limits.Requests.Reserve(ctx, i.account, size)
	if err != nil {
		return // the call has ended
	}
	i.mu.Lock()
	waits := c.large == m // false if the call has ended; c may then have been reused for another call
	if waits {
		i.setReservation(c, r)
	}
	i.mu.Unlock()
	if !waits {
		i.limits.Requests.Release(r)
		return
	}
	i.writing.Lock()
	defer i.writing.Unlock()
	i.windows = append(i.windows, window...)
	_ = i.sendWindows() // after an error, gRPC closes the connection
}

// setReservation records that r is the memory reserved for the large message of the call c. The
// message then no longer counts towards the limit for incomplete messages. The caller holds i.mu.
func (i *Parser) setReservation(c *pendingCall, r *limits.Reservation) {
	c.large.reservation = r
	i.charge(c, -c.memory)
	i.source.Count(i.memory)
}

// endLarge releases the memory that the call c has reserved for a large message. It does nothing if c has no such message. The caller
// holds i.mu.
func (i *Parser) endLarge(c *pendingCall) {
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
		i.limits.Requests.Release(m.reservation)
	}
}

// Close releases the memory of all calls when the connection has ended.
func (i *Parser) Close() {
	i.mu.Lock()
	for _, c := range i.calls {
		i.endLarge(c)
	}
	i.mu.Unlock()
	i.source.Release()
}
