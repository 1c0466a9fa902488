package transport

import (
	"net"
	"time"
)

// timeoutConn is a connection whose reads and writes fail if they make no progress within a
// timeout. Setting a deadline is expensive, so timeoutConn sets a new one only after 1/8 of the
// timeout has passed.
type timeoutConn struct {
	net.Conn
	timeout       time.Duration
	read, written time.Time // time of the last deadline update
}

func newTimeoutConn(conn net.Conn, timeout time.Duration) *timeoutConn {
	return &timeoutConn{Conn: conn, timeout: timeout}
}

func (c *timeoutConn) Read(b []byte) (int, error) {
	if now := time.Now(); now.Sub(c.read) > c.timeout/8 {
		c.read = now
		if err := c.SetReadDeadline(now.Add(c.timeout)); err != nil {
			return 0, err
		}
	}
	return c.Conn.Read(b)
}

func (c *timeoutConn) Write(b []byte) (int, error) {
	if err := c.extendWriteDeadline(); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *timeoutConn) extendWriteDeadline() error {
	now := time.Now()
	if now.Sub(c.written) <= c.timeout/8 {
		return nil
	}
	c.written = now
	return c.SetWriteDeadline(now.Add(c.timeout))
}
