package transport

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"
)

// joinLink adds an inbound connection to its peer's set of connections ([inboundLink]), which it
// creates if needed. mu must be held.
func (t *Transport) joinLink(conn net.Conn, h hello) (*inboundLink, RejectReason) {
	l := t.inbound[h.from]
	if l != nil && l.incarnation == h.incarnation {
		if h.link < l.number {
			return nil, Superseded
		}
		if h.link == l.number {
			if l.closed || l.conns[h.purpose] != nil {
				return nil, Superseded
			}
			l.conns[h.purpose] = conn
			l.active++
			return l, 0
		}
	}
	full := l == nil && len(t.inbound) >= t.cfg.MaxPeers
	if full && t.findPeer(h.from) == nil {
		return nil, Busy
	}
	next := &inboundLink{
		t: t, from: h.from, incarnation: h.incarnation, number: h.link,
		opened: t.lastLink.Add(1), active: 1, done: make(chan struct{}),
	}
	next.conns[h.purpose] = conn
	if l != nil {
		if l.incarnation == h.incarnation && !l.closed {
			next.lastUsed.Store(l.lastUsed.Load())
		}
		// The peer has opened a new set of connections, which replaces the old one.
		l.closeConns()
		next.previousDone = l.done
	}
	t.inbound[h.from] = next
	return next, 0
}

// inboundLink contains the connections, one per [Channel], on which a peer sends messages
// to this member.
type inboundLink struct {
	t                   *Transport
	from                uint64
	incarnation, number uint64
	opened              uint64          // sequence number from Transport.lastLink
	previousDone        <-chan struct{} // closed when the previous link has ended; nil if there was none
	done                chan struct{}   // closed after the last message was delivered

	// lastUsed is the sequence number of the newest [inboundLink] on which this peer has sent a
	// message or ping, or 0 if there is none.
	lastUsed atomic.Uint64

	// Guarded by t.mu.
	conns  [channels]net.Conn
	active int  // number of open connections
	closed bool // after a failure, after RemovePeer, or replaced by a newer link
	// contested is set if a second process tries to connect with this peer's member ID. It is the
	// time of the first rejected attempt, or zero.
	contested time.Time
	// rival is set once these attempts have lasted too long for a restart. rivalSeen is the time of
	// the last one.
	rival     *Rival
	rivalSeen time.Time
}

// Rival contains the hosts of two processes that use the same member ID.
type Rival struct{ Accepted, Rejected string }

// currentRival returns nil unless a second process still tries to connect. t.mu must be held.
func (l *inboundLink) currentRival() *Rival {
	if time.Since(l.rivalSeen) > lastRetry+2*l.t.cfg.PeerTimeout {
		return nil
	}
	return l.rival
}

func remoteHost(conn net.Conn) string {
	addr := conn.RemoteAddr().String()
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}

// excludes reports whether the handshake h must be rejected, because it comes from a second process
// with the same member ID as the peer of l. If both processes were accepted, their links would
// replace each other again and again, which causes elections. t.mu must be held.
//
// The result is false while l has no Control connection. Only that connection has a timeout, so
// without it l could stay open forever after its process has died, and block the restarted peer.
func (l *inboundLink) excludes(h hello) bool {
	return l.incarnation != h.incarnation && !l.closed && l.conns[Control] != nil
}

// recordRival notes that a second process has tried to connect with this peer's member ID. It logs
// a warning if that keeps happening. t.mu must be held.
func (l *inboundLink) recordRival(conn net.Conn) {
	if l.contested.IsZero() {
		l.contested = time.Now()
	}
	// Wait for two peer timeouts before warning that two processes use the same member ID. A peer
	// that has merely restarted looks the same until its old connections time out.
	if time.Since(l.contested) <= 2*l.t.cfg.PeerTimeout {
		return
	}
	l.rival = &Rival{Accepted: remoteHost(l.conns[Control]), Rejected: remoteHost(conn)}
	l.rivalSeen = time.Now()
	l.t.cfg.Logger.Log(context.Background(), l.t.logLevel(fmt.Sprint("copy", l.from)),
		"two processes use the same member ID, because one data directory is a copy of the other; "+
			"stop one of the processes, and start it with an empty data directory",
		"peer", fmt.Sprintf("%x", l.from), "address", conn.RemoteAddr().String())
}

// closeConns closes all connections. t.mu must be held.
func (l *inboundLink) closeConns() {
	l.closed = true
	for _, conn := range l.conns {
		if conn != nil {
			conn.Close()
		}
	}
}

func (l *inboundLink) serve(conn net.Conn, ch Channel) error {
	if l.previousDone != nil {
		<-l.previousDone // otherwise, messages of this link could overtake those of the replaced link
	}
	if ch == Control {
		if p := l.t.findPeer(l.from); p != nil {
			p.inboundUp(l)
		}
	}
	err := l.receive(conn, ch)
	l.connEnded()
	return err
}

// connEnded is called when one connection in l has ended. It closes the other connections in l, and
// reports once that the peer is lost. New connections from this peer are used only after all
// connections in l have ended.
//
// If this member has received no message and no ping on l, the link was only a failed attempt to
// connect. connEnded does not report such a link as lost. There is one exception: if this member
// has closed a working link in order to accept l, connEnded reports the loss of that working link.
func (l *inboundLink) connEnded() {
	t := l.t
	t.mu.Lock()
	p, used := t.findPeer(l.from), l.lastUsed.Load()
	wasWorking := used != 0 && !l.closed
	lost := p != nil && wasWorking && t.runCtx.Err() == nil
	l.closeConns()
	t.mu.Unlock()
	if lost {
		p.reportDown(l.incarnation, used)
	}
	if l.previousDone != nil {
		<-l.previousDone
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	l.active--
	if l.active == 0 {
		close(l.done)
		if t.inbound[l.from] == l {
			delete(t.inbound, l.from)
		}
	}
}

func (l *inboundLink) receive(conn net.Conn, ch Channel) error {
	r := frameReader{r: conn, max: l.t.cfg.MaxMessage}
	if ch == Control { // Control receives regular pings
		r.r = newTimeoutConn(conn, l.t.cfg.PeerTimeout)
	}
	if ch == Append {
		r.partial = func() {
			if p := l.t.findPeer(l.from); p != nil {
				p.appends.partReceived(l.t.now())
			}
		}
		// TLS returns nothing of a record until all of it has arrived, which can take seconds. Such
		// pauses would make a slow link look broken.
		if c, ok := conn.(interface{ OnReceive(func()) }); ok {
			c.OnReceive(r.partial)
		}
		defer l.endArrival()
	}
	for first := true; ; first = false {
		k, payload, err := r.next()
		if err != nil {
			return err
		}
		if first {
			l.lastUsed.Store(l.opened)
		}
		if p := l.t.findPeer(l.from); p != nil {
			p.received.Add(uint64(frameHeader + len(payload)))
		}
		if ch == Append && r.isEmpty() {
			l.endArrival()
		}
		switch {
		case k == kindMessage:
			l.t.cfg.Handler.Receive(l.from, ch, payload)
		case k == kindPing && len(payload) == 8:
			h := header(kindPong, payload)
			if _, err := conn.Write(append(h[:], payload...)); err != nil {
				return err
			}
		default:
			return errUnexpected
		}
	}
}

func (l *inboundLink) endArrival() {
	if p := l.t.findPeer(l.from); p != nil {
		p.appends.end(l.t.now(), l.t.slowArrival())
	}
}
