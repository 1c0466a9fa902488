package doctor

import (
	"maps"
	"net"
	"sync"
)

// packets counts TCP segments with data. sent includes resent.
type packets struct{ sent, resent uint32 }

// dialed contains the open connections to other members. It is safe for concurrent use.
type dialed struct {
	mu      sync.Mutex
	counted map[dialedConn]packets // at the latest measurement

	rejected rejectedCertificates
}

type dialedConn struct {
	addr string
	conn *net.TCPConn
}

// Dialed lets the doctor count the lost packets of a new connection to a peer address.
func (r *Record) Dialed(addr string, conn net.Conn) {
	tcp, isTCP := conn.(*net.TCPConn)
	if !isTCP {
		return
	}
	d := &r.dialed
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.counted == nil {
		d.counted = map[dialedConn]packets{}
	}
	maps.DeleteFunc(d.counted, func(c dialedConn, _ packets) bool { return !c.ifOpen(func(uintptr) {}) })
	d.counted[dialedConn{addr: addr, conn: tcp}] = packets{}
}

// ifOpen calls use with the socket, and returns false instead if the connection is closed.
func (c dialedConn) ifOpen(use func(socket uintptr)) bool {
	raw, err := c.conn.SyscallConn()
	return err == nil && raw.Control(use) == nil
}

// usesKernel reports whether the member has opened a real TCP connection, unlike a simulated one.
func (d *dialed) usesKernel() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.counted != nil
}

// measure returns the packets since the previous call, by peer address.
func (d *dialed) measure() map[string]packets {
	d.mu.Lock()
	defer d.mu.Unlock()
	sums := map[string]packets{}
	for c, before := range d.counted { // the order has no effect
		var total packets
		var known bool
		c.ifOpen(func(socket uintptr) { total, known = packetsOf(socket) })
		if known {
			sum := sums[c.addr]
			sum.sent += total.sent - before.sent
			sum.resent += total.resent - before.resent
			sums[c.addr] = sum
			d.counted[c] = total
		}
	}
	return sums
}
