package conn

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// limitRetransmissions sets TCP_USER_TIMEOUT, see tcp(7). The kernel then closes c if the client
// does not acknowledge sent data within the timeout. Keep-alive probes cannot detect this case,
// because TCP sends them only on idle connections.
func limitRetransmissions(c *net.TCPConn, timeout time.Duration) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // see detectLostClient
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
		})
	}
}
