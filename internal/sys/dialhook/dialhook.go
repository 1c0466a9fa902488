// Package dialhook lets a test redirect all Concord clients in its process to an in-memory network.
// This avoids a test-only option in package client.
package dialhook

import (
	"context"
	"net"
	"sync/atomic"
	"time"
)

// Func opens a connection to an IP address and a port.
type Func func(ctx context.Context, addr string) (net.Conn, error)

var replacement atomic.Pointer[Func]

// Replace makes [DialTCP] call f until restore is called. Tests that use it cannot run in parallel.
func Replace(f Func) (restore func()) {
	previous := replacement.Swap(&f)
	return func() { replacement.Store(previous) }
}

// DialTCP connects to addr. A timeout of 0 means no limit.
func DialTCP(ctx context.Context, addr string, timeout time.Duration) (net.Conn, error) {
	dial := replacement.Load()
	if dial == nil {
		d := net.Dialer{Timeout: timeout}
		return d.DialContext(ctx, "tcp", addr)
	}
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	return (*dial)(ctx, addr)
}
