package transport

import (
	"net"
	"syscall"
	"time"
)

// tcpUserTimeout is TCP_USER_TIMEOUT of tcp(7).
const tcpUserTimeout = 18

// limitRetransmissions makes a connection fail if sent data stays unacknowledged for the given
// time. By default, TCP retries for 15 minutes. Pings detect a failure sooner, but not every
// connection carries pings.
func limitRetransmissions(conn net.Conn, d time.Duration) {
	switch c := conn.(type) {
	case interface{ NetConn() net.Conn }:
		limitRetransmissions(c.NetConn(), d)
	case *net.TCPConn:
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) {
				_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, int(d.Milliseconds()))
			})
		}
	}
}
