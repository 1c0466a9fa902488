// Package loopback reserves loopback addresses for test processes. A test can stop a process
// and start it again on the same address.
//
// The usual method is not safe: if a test listens on port 0, closes the listener and passes
// the port to a process, the kernel can assign the port to another process first.
package loopback

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
)

// The range of ports that Reserve uses. It is below the ephemeral ports, which the kernel assigns
// to other sockets. Those start at 32768 on Linux, and at 49152 according to RFC 6335.
const (
	firstPort = 12000
	lastPort  = 32000
)

// maxAttempts limits the number of ports that Reserve tries.
const maxAttempts = 1000

// Reserve returns a free TCP address on 127.0.0.1. No other call of Reserve, in any process,
// returns this address until release() is called or this process exits. It is safe for concurrent
// use.
func Reserve() (addr string, release func(), err error) {
	for range maxAttempts {
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(firstPort+rand.IntN(lastPort-firstPort)))
		// An open UDP socket with the same port number marks the TCP port as reserved.
		claim, err := net.ListenPacket("udp", addr)
		if err != nil {
			continue
		}
		l, err := net.Listen("tcp", addr)
		if err == nil {
			err = l.Close()
		}
		if err == nil {
			return addr, func() { _ = claim.Close() }, nil
		}
		_ = claim.Close()
	}
	return "", nil, fmt.Errorf("loopback: no free port found in %d attempts", maxAttempts)
}

// For reserves an address until the end of a test.
func For(t interface {
	Helper()
	Fatal(args ...any)
	Cleanup(f func())
}) (addr string) {
	t.Helper()
	addr, release, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return addr
}
