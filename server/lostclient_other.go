//go:build !linux

package server

import (
	"net"
	"time"
)

// limitRetransmissions does nothing: the default limit of the operating system applies.
func limitRetransmissions(*net.TCPConn, time.Duration) {}
