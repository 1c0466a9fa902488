package server

import (
	"net"
	"time"
)

// tcpKeepAlive detects a lost client within lostClientTime. The operating system sends these probes.
// A gRPC ping per minute would instead triple the CPU time of an idle member with 10,000 connections.
var tcpKeepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Minute, Interval: 5 * time.Second, Count: 4}

const lostClientTime = 80 * time.Second

// detectLostClient makes the operating system close c if the client's host does not respond. It
// ignores errors, because the connection also works without these socket options.
func detectLostClient(c net.Conn) {
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(tcpKeepAlive)
		limitRetransmissions(tcp, lostClientTime)
	}
}
