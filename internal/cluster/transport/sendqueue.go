package transport

import (
	"net"
	"sync"
	"sync/atomic"
)

const (
	// maxCopied is the maximum size of a payload that is copied into a shared buffer, so that one
	// write sends many small frames. Larger payloads are written without copying.
	maxCopied  = 4 << 10
	chunkBytes = 32 << 10
	// flushBytes is the approximate number of bytes that one system call writes to the connection.
	flushBytes = 1 << 20
)

// sendQueue is the send queue of one connection. Any goroutine may add frames, and one
// goroutine writes them to the connection, several per system call.
type sendQueue struct {
	limit int64
	sent  *atomic.Uint64 // bytes written

	mu         sync.Mutex
	wake       sync.Cond
	closed     bool
	bytes      int64    // queued or being written
	segments   [][]byte // data to write, in order
	chunk      []byte   // buffer for small frames; written data is never overwritten
	appendable bool     // the last segment ends at the end of chunk
}

func newSendQueue(limit int, sent *atomic.Uint64) *sendQueue {
	b := &sendQueue{limit: int64(limit), sent: sent}
	b.wake.L = &b.mu
	return b
}

// put adds a frame to the queue. It returns false if the queue is full or closed.
func (b *sendQueue) put(k kind, payload []byte) bool {
	h := header(k, payload)
	n := int64(frameHeader + len(payload))
	b.mu.Lock()
	defer b.mu.Unlock()
	full := b.bytes > 0 && b.bytes+n > b.limit // an empty queue accepts a frame of any size
	if b.closed || full {
		return false
	}
	b.bytes += n
	if len(payload) <= maxCopied {
		b.appendSmall(h[:], payload)
	} else {
		b.appendSmall(h[:], nil)
		b.segments = append(b.segments, payload)
		b.appendable = false
	}
	b.wake.Signal()
	return true
}

// appendSmall copies a small frame, or only the header of a large frame, into the shared buffer.
func (b *sendQueue) appendSmall(head, payload []byte) {
	n := len(head) + len(payload)
	if cap(b.chunk)-len(b.chunk) < n {
		b.chunk = make([]byte, 0, chunkBytes)
		b.appendable = false
	}
	at := len(b.chunk)
	b.chunk = append(append(b.chunk, head...), payload...)
	if last := len(b.segments) - 1; b.appendable {
		b.segments[last] = b.segments[last][:len(b.segments[last])+n]
		return
	}
	b.segments = append(b.segments, b.chunk[at:])
	b.appendable = true
}

// take waits until the queue contains data. It then removes about flushBytes bytes from the queue
// and returns them. The result reuses the slice segs. It is nil if the queue is closed.
func (b *sendQueue) take(segs [][]byte) ([][]byte, int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.segments) == 0 && !b.closed {
		b.wake.Wait()
	}
	if b.closed {
		return nil, 0
	}
	var n int64
	k := 0
	for k < len(b.segments) && n < flushBytes {
		n += int64(len(b.segments[k]))
		k++
	}
	segs = append(segs[:0], b.segments[:k]...)
	rest := copy(b.segments, b.segments[k:])
	clear(b.segments[rest:])
	b.segments = b.segments[:rest]
	if rest == 0 {
		b.appendable = false
	}
	return segs, n
}

func (b *sendQueue) written(n int64) {
	b.mu.Lock()
	b.bytes -= n
	b.mu.Unlock()
}

func (b *sendQueue) queued() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bytes
}

func (b *sendQueue) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.segments = nil
	b.chunk = nil
	b.bytes = 0
	b.wake.Broadcast()
}

func (b *sendQueue) writeTo(conn net.Conn) error {
	var space [][]byte
	var bufs net.Buffers // declared outside the loop because WriteTo allocates it on the heap
	for {
		segs, n := b.take(space)
		if segs == nil {
			return nil
		}
		space = segs
		var err error
		if len(segs) == 1 {
			_, err = conn.Write(segs[0])
		} else {
			bufs = segs
			err = writeBuffers(conn, &bufs)
		}
		if err != nil {
			return err
		}
		clear(space)
		b.sent.Add(uint64(n))
		b.written(n)
	}
}

// writeBuffers writes bufs with few system calls. [net.Buffers] does that only for the connection
// types of package net, so a connection with TLS offers a method for it.
func writeBuffers(conn net.Conn, bufs *net.Buffers) error {
	if c, ok := conn.(interface{ WriteBuffers(net.Buffers) error }); ok {
		return c.WriteBuffers(*bufs)
	}
	_, err := bufs.WriteTo(conn)
	return err
}
