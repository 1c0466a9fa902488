package memnet

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// receiveWindow is the maximum number of received bytes that a connection buffers. When
// the buffer is full, a writer blocks, as with TCP.
const receiveWindow = 256 << 10

// link is a simulated TCP connection between two members.
type link struct {
	net     *Network
	mu      sync.Mutex
	changed sync.Cond // signals each change of the fields
	route   Route
	ends    [2]conn
}

// conn is one end of a simulated TCP connection (see link), and implements net.Conn. link.mu guards
// its fields.
type conn struct {
	link     *link
	peer     *conn
	at       address
	incoming *wire

	inbox        []byte   // data from the peer that has not been read
	delayed      []packet // the end of inbox that has not arrived yet, oldest first
	delayedBytes int
	closed       bool
	read, write  deadline
}

// packet is the data of one write on a link with a delay.
type packet struct {
	bytes   int
	arrival time.Time
}

// newLink returns a simulated connection between two addresses. The first address is the side that
// dials. n.mu must be held.
func newLink(n *Network, from, to string) *link {
	l := &link{net: n}
	l.changed.L = &l.mu
	l.ends[0] = conn{link: l, at: address(from), peer: &l.ends[1], incoming: n.wire(to, from)}
	l.ends[1] = conn{link: l, at: address(to), peer: &l.ends[0], incoming: n.wire(from, to)}
	return l
}

func (l *link) setRoute(r Route) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.route = r
	l.changed.Broadcast()
}

// deadline is a read or write deadline. When it passes, its timer wakes the waiting goroutines.
type deadline struct {
	at    time.Time
	timer *time.Timer
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func (d *deadline) set(at time.Time, wake func()) {
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
	d.at = at
	if wait := time.Until(at); !at.IsZero() && wait > 0 {
		d.timer = time.AfterFunc(wait, wake)
	}
}

// receive queues incoming bytes, which become readable after the simulated network delay. The bytes
// stay in order, even if the delay decreases.
func (e *conn) receive(b []byte) {
	e.inbox = append(e.inbox, b...)
	delay := max(e.incoming.send(len(b)), e.incoming.uplink.send(len(b))) + e.link.route.Delay
	if delay == 0 && len(e.delayed) == 0 {
		e.link.changed.Broadcast()
		return
	}
	e.delayed = append(e.delayed, packet{bytes: len(b), arrival: time.Now().Add(delay)})
	e.delayedBytes += len(b)
	time.AfterFunc(delay, e.wake)
}

// arrived returns how many bytes at the start of e.inbox can be read, because their simulated
// network delay has passed.
func (e *conn) arrived() int {
	for len(e.delayed) > 0 && !time.Now().Before(e.delayed[0].arrival) {
		e.delayedBytes -= e.delayed[0].bytes
		e.delayed = e.delayed[1:]
	}
	return len(e.inbox) - e.delayedBytes
}

// room returns how many bytes the other end may send to e now, without exceeding the receive buffer
// or the limit for data in transit.
func (e *conn) room() int {
	onWire := len(e.inbox) - e.arrived()
	window := min(e.incoming.window(e.link.route.Delay), e.incoming.uplink.window(e.link.route.Delay))
	// As in TCP, a sender waits until a useful part of its window is free. Its packets would
	// otherwise become ever smaller.
	const minPacket = 512
	if window-onWire < minPacket {
		return 0
	}
	return min(receiveWindow-len(e.inbox), window-onWire)
}

func (e *conn) Read(b []byte) (int, error) {
	l := e.link
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		arrived := e.arrived()
		switch {
		case e.closed:
			return 0, e.fail("read", net.ErrClosed)
		case e.read.passed():
			return 0, e.fail("read", os.ErrDeadlineExceeded)
		case len(b) == 0:
			return 0, nil
		case !l.route.Cut && arrived > 0:
			n := copy(b, e.inbox[:arrived])
			e.inbox = e.inbox[n:]
			if len(e.inbox) == 0 {
				e.inbox = nil
			}
			l.changed.Broadcast() // the peer can write again
			return n, nil
		case !l.route.Cut && e.peer.closed && len(e.inbox) == 0:
			return 0, io.EOF
		}
		l.changed.Wait()
	}
}

func (e *conn) Write(b []byte) (sent int, err error) {
	l := e.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.route.MaxWrite > 0 && len(b) > l.route.MaxWrite {
		l.route.Cut = true
	}
	for {
		room := e.peer.room()
		switch {
		case e.closed:
			return sent, e.fail("write", net.ErrClosed)
		case e.write.passed():
			return sent, e.fail("write", os.ErrDeadlineExceeded)
		case !l.route.Cut && e.peer.closed && e.arrived() == len(e.inbox):
			// The peer has closed the connection, and all its data has arrived. EPIPE must not be
			// returned earlier, because gRPC would then wait for that data in a busy loop. A busy
			// loop stops the test's virtual clock, so the data would never arrive.
			return sent, e.fail("write", syscall.EPIPE)
		case len(b) == 0:
			return sent, nil
		case room > 0:
			n := min(room, len(b))
			e.peer.receive(b[:n])
			sent += n
			b = b[n:]
			continue
		}
		l.changed.Wait()
	}
}

// Close implements net.Conn. The peer can still read the data that was sent before the call.
func (e *conn) Close() error {
	l := e.link
	l.mu.Lock()
	if e.closed {
		l.mu.Unlock()
		return e.fail("close", net.ErrClosed)
	}
	e.closed = true
	e.inbox = nil
	e.read.set(time.Time{}, nil)
	e.write.set(time.Time{}, nil)
	l.changed.Broadcast()
	bothClosed := e.peer.closed
	l.mu.Unlock()
	if bothClosed {
		l.net.forget(l)
	}
	return nil
}

func (e *conn) fail(op string, err error) error {
	return &net.OpError{Op: op, Net: e.at.Network(), Source: e.at, Addr: e.peer.at, Err: err}
}

func (e *conn) wake() {
	e.link.mu.Lock()
	defer e.link.mu.Unlock()
	e.link.changed.Broadcast()
}

func (e *conn) LocalAddr() net.Addr { return e.at }

func (e *conn) RemoteAddr() net.Addr { return e.peer.at }

func (e *conn) SetDeadline(t time.Time) error { return e.setDeadlines(t, &e.read, &e.write) }

func (e *conn) SetReadDeadline(t time.Time) error { return e.setDeadlines(t, &e.read) }

func (e *conn) SetWriteDeadline(t time.Time) error { return e.setDeadlines(t, &e.write) }

func (e *conn) setDeadlines(t time.Time, which ...*deadline) error {
	e.link.mu.Lock()
	defer e.link.mu.Unlock()
	if e.closed {
		return e.fail("set", net.ErrClosed)
	}
	for _, d := range which {
		d.set(t, e.wake)
	}
	e.link.changed.Broadcast()
	return nil
}
