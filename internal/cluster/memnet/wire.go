package memnet

import (
	"sync"
	"time"
)

// wire simulates the bandwidth that all connections from one address to another address share.
type wire struct {
	uplink *wire // shared with the other wires of the sender; nil for an uplink itself

	mu   sync.Mutex
	rate int64     // in bytes per second; 0 means no limit
	idle time.Time // when the wire will have transmitted all data that was passed to send
	sent int64     // in bytes
}

// wire returns the bandwidth simulator that all connections from the first address to the second
// share. It creates the simulator if needed. n.mu must be held.
func (n *Network) wire(from, to string) *wire {
	key := [2]string{from, to}
	if n.wires[key] == nil {
		n.wires[key] = &wire{uplink: n.uplink(from)}
	}
	return n.wires[key]
}

// uplink returns the wire that all data from an address passes. n.mu must be held.
func (n *Network) uplink(from string) *wire {
	if n.uplinks[from] == nil {
		n.uplinks[from] = new(wire)
	}
	return n.uplinks[from]
}

// SetUplink limits the bytes per second that an address sends to all others together. 0 means no
// limit.
func (n *Network) SetUplink(from string, rate int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.uplink(from).setRate(rate)
}

// SetBandwidth limits the bytes per second that all connections together carry from one address to
// another. 0 means no limit.
func (n *Network) SetBandwidth(from, to string, rate int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.wire(from, to).setRate(rate)
}

func (w *wire) setRate(rate int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.rate = rate
}

// Sent returns the number of bytes that all connections have sent.
func (n *Network) Sent() (bytes int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range n.wires {
		w.mu.Lock()
		bytes += w.sent
		w.mu.Unlock()
	}
	return bytes
}

// window returns the maximum number of bytes that one connection may have in transit. Like the
// congestion window of TCP, this limit prevents a large transfer from delaying the other
// connections for long.
func (w *wire) window(latency time.Duration) int {
	const queueTime, packetBytes = 50 * time.Millisecond, 1500
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.rate == 0 {
		return receiveWindow
	}
	return packetBytes + int(float64(w.rate)*(latency+queueTime).Seconds())
}

// send queues the given number of bytes for transmission, and returns the time until the last byte
// has left the sender.
func (w *wire) send(bytes int) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sent += int64(bytes)
	if w.rate == 0 {
		return 0
	}
	wait := max(0, time.Until(w.idle)) + time.Duration(int64(bytes)*int64(time.Second)/w.rate)
	w.idle = time.Now().Add(wait)
	return wait
}
