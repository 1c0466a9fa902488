package server

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// limitRetransmissions closes c if sent data stays unacknowledged for the given time. TCP sends no
// keep-alive probes while it has such data. See TCP_USER_TIMEOUT in tcp(7).
func limitRetransmissions(c *net.TCPConn, timeout time.Duration) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // see detectLostClient
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
		})
	}
}
