//go:build !linux

package transport

import (
	"net"
	"time"
)

func limitRetransmissions(net.Conn, time.Duration) {}
