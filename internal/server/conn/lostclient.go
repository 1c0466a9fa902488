package conn

import (
	"net"
	"time"
)

// These constants configure TCP keep-alive. After a minute without traffic, the operating system sends up to
// four probes, 5 s apart. If the client answers none of them, the connection closes after 80 s in total.
const (
	firstProbe, probeInterval, probes = time.Minute, 5 * time.Second, 4
	lostClientTime                    = firstProbe + probes*probeInterval
)

// detectLostClient makes the operating system close c if the client's host does not respond. A gRPC
// ping per minute would instead triple the CPU time of an idle member with 10,000 connections.
// Errors are ignored, because the connection also works without these socket options.
func detectLostClient(c net.Conn) {
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: firstProbe, Interval: probeInterval, Count: probes})
		limitRetransmissions(tcp, lostClientTime)
	}
}
