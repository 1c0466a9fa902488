//go:build !linux

package conn

import (
	"net"
	"time"
)

// limitRetransmissions does nothing, because the socket option TCP_USER_TIMEOUT exists only on
// Linux. Other systems close a connection with unacknowledged data after their default timeout.
func limitRetransmissions(*net.TCPConn, time.Duration) {}
