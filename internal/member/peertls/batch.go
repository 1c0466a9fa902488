package peertls

import (
	"net"
	"sync"
)

// batchBytes is the maximum size of one write of collected TLS records.
const batchBytes = 128 << 10

var batchBuffers = sync.Pool{New: func() any { return new([batchBytes]byte) }}

// batchConn is the connection below TLS. Package tls writes each record of at most 16 KiB with a
// system call of its own. Between begin and end, batchConn collects the records instead.
type batchConn struct {
	net.Conn
	onReceive func() // may be nil; only the reader uses it

	mu     sync.Mutex        // a read of TLS can also write, for example an alert
	buffer *[batchBytes]byte // nil outside of a batch
	used   int
	// err fails all later writes, because TLS takes a collected record for sent.
	err error
}

// NetConn returns the connection below c, like the method of [tls.Conn].
func (c *batchConn) NetConn() net.Conn { return c.Conn }

func (c *batchConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && c.onReceive != nil {
		c.onReceive()
	}
	return n, err
}

func (c *batchConn) begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.buffer = batchBuffers.Get().(*[batchBytes]byte)
}

// end writes the remaining records of the batch.
func (c *batchConn) end() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.flush()
	batchBuffers.Put(c.buffer)
	c.buffer = nil
	return c.err
}

func (c *batchConn) Write(record []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.used+len(record) > batchBytes {
		c.flush()
	}
	if c.err != nil {
		return 0, c.err
	}
	if c.buffer == nil || len(record) > batchBytes {
		return c.Conn.Write(record)
	}
	c.used += copy(c.buffer[c.used:], record)
	return len(record), nil
}

func (c *batchConn) flush() {
	if c.used > 0 {
		_, c.err = c.Conn.Write(c.buffer[:c.used])
		c.used = 0
	}
}

// WriteBuffers writes all buffers with few system calls, as [net.Buffers] does without TLS.
func (c *conn) WriteBuffers(buffers net.Buffers) error {
	if err := c.Handshake(); err != nil { // the peer must get its messages at once
		return err
	}
	c.batching.Lock()
	defer c.batching.Unlock()
	c.raw.begin()
	for _, b := range buffers {
		if _, err := c.Write(b); err != nil {
			_ = c.raw.end() // the connection is already broken
			return err
		}
	}
	return c.raw.end()
}
