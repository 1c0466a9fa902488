package conn

import (
	"net"
	"time"
)

// These constants configure TCP keep-alive. After a minute without traffic, the operating system
// sends up to four probes, 5 s apart. If the client answers none of them, the connection closes
// after 80 s in total.
const (
	firstProbe, probeInterval, probes = time.Minute, 5 * time.Second, 4
	lostClientTime                    = firstProbe + probes*probeInterval
)

// detectLostClient makes the operating system close c if the client's host does not respond. It
// ignores errors, because c also works without these socket options.
//
// gRPC pings would be too expensive. With 10,000 connections, one ping per minute on each triples
// the CPU time of an idle member.
func detectLostClient(c net.Conn) {
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: firstProbe, Interval: probeInterval, Count: probes})
		limitRetransmissions(tcp, lostClientTime)
	}
}
