package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

var (
	errNoCluster = errors.New("transport: this member does not belong to a cluster yet")
	errRejected  = errors.New("transport: connection rejected")
)

func (t *Transport) accept(ctx context.Context) error {
	for wait := time.Duration(0); ; {
		conn, err := t.cfg.Listener.Accept()
		switch {
		case ctx.Err() != nil:
			if err == nil {
				conn.Close()
			}
			return ctx.Err()
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("accept peer connections: %w", err)
		case err != nil: // no file descriptors, or the connection was closed immediately
			wait = backoff.Next(wait, 5*time.Millisecond, time.Second)
			t.cfg.Logger.Warn("cannot accept a peer connection", "error", err)
			sleep(ctx, wait)
			continue
		}
		wait = 0
		if !t.handshakes.tryAcquire() {
			conn.Close()
			continue
		}
		t.track(conn)
		t.goroutines.Go(func() {
			defer t.untrack(conn)
			t.serve(conn)
		})
	}
}

func sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// track registers conn, so that closeAll closes it.
func (t *Transport) track(conn net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.conns[conn] = 0
	if t.runCtx.Err() != nil { // closeAll has already run
		conn.Close()
	}
}

func (t *Transport) untrack(conn net.Conn) {
	conn.Close()
	t.mu.Lock()
	delete(t.conns, conn)
	t.mu.Unlock()
}

func (t *Transport) serve(conn net.Conn) {
	from := conn.RemoteAddr().String()
	h, l, err := t.acceptHandshake(conn)
	t.handshakes.release()
	if err != nil {
		t.cfg.Logger.Log(context.Background(), t.handshakeLogLevel(from, err), "peer connection rejected", "address", from, "error", err)
		return
	}
	switch h.purpose {
	case purposeStream:
		defer t.streams.release()
		err = t.serveStream(conn, h.from)
	case purposeCall:
		defer t.calls.release()
		err = t.serveCall(conn)
	default:
		err = l.serve(conn, Channel(h.purpose))
	}
	if err != nil { // otherwise a call or stream has ended, several times per second during the bootstrap
		t.cfg.Logger.Debug("peer connection ended", "address", from, "error", err)
	}
}

func (t *Transport) acceptHandshake(conn net.Conn) (h hello, l *inboundLink, err error) {
	if err := conn.SetDeadline(time.Now().Add(t.cfg.HandshakeTimeout)); err != nil {
		return h, nil, err
	}
	h, known, err := readHello(conn)
	if err != nil {
		return h, nil, err
	}
	reason := UnknownVersion
	if known {
		reason = t.checkHello(h)
		if reason == 0 {
			l, reason = t.admit(conn, h)
		}
	}
	w := welcome{reason: reason, cluster: t.cluster.Load(), id: t.cfg.ID, incarnation: t.incarnation}
	_, err = conn.Write(w.encode())
	if err == nil && reason != 0 {
		err = fmt.Errorf("%w: %s", errRejected, reason)
		t.cfg.Logger.Log(context.Background(), t.rejectionLogLevel(h, reason), "peer rejected", "peer", fmt.Sprintf("%x", h.from),
			"cluster", fmt.Sprintf("%x", h.cluster),
			"address", conn.RemoteAddr().String(), "reason", reason.String())
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil && reason == 0 {
		t.releaseSlot(h, l)
	}
	return h, l, err
}

const (
	// logInterval is the minimum time between two messages about the same problem. A limit is necessary
	// because other processes retry forever.
	logInterval = 10 * time.Minute
	// maxLogged is the maximum number of logged problems that the transport remembers. It remembers
	// them so that it can recognize a repeated problem.
	maxLogged = 256
)

// logLevel returns Warn, or Debug if the same problem was already logged within logInterval.
func (t *Transport) logLevel(problem string) slog.Level {
	t.logMu.Lock()
	defer t.logMu.Unlock()
	now := t.now()
	if last, ok := t.logged[problem]; ok && now-last < logInterval {
		return slog.LevelDebug
	}
	if len(t.logged) >= maxLogged {
		clear(t.logged)
	}
	t.logged[problem] = now
	return slog.LevelWarn
}

// rejectionLogLevel returns the level at which a rejected connection is logged. The level is Debug for
// repetitions, and for reasons that are normal during a start or a reconnection.
func (t *Transport) rejectionLogLevel(h hello, reason RejectReason) slog.Level {
	switch reason {
	case NoCluster, Self, Superseded, OtherHistory, IDInUse:
		return slog.LevelDebug
	}
	return t.logLevel(fmt.Sprint(h.from, reason))
}

// handshakeLogLevel returns the level at which a failed handshake is logged. Connections that the other
// side closes early are normal: load balancers and health checks cause them.
func (t *Transport) handshakeLogLevel(from string, err error) slog.Level {
	if host, _, splitErr := net.SplitHostPort(from); splitErr == nil {
		from = host
	}
	var timeout net.Error
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed), errors.Is(err, syscall.ECONNRESET),
		errors.Is(err, syscall.EPIPE), errors.Is(err, errRejected), errors.As(err, &timeout) && timeout.Timeout():
		return slog.LevelDebug
	}
	return t.logLevel(from + err.Error())
}

// releaseSlot stops counting a connection towards the connection limits. It is the opposite of
// [Transport.admit].
func (t *Transport) releaseSlot(h hello, l *inboundLink) {
	switch h.purpose {
	case purposeStream:
		t.streams.release()
	case purposeCall:
		t.calls.release()
	default:
		l.connEnded()
	}
}

// admit counts a connection with a valid handshake message towards the connection limits, or
// returns the reason to reject the connection.
func (t *Transport) admit(conn net.Conn, h hello) (*inboundLink, RejectReason) {
	if h.purpose == purposeCall {
		if !t.calls.tryAcquire() {
			return nil, Busy
		}
		return nil, 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.inOtherHistory(h.from) {
		return nil, OtherHistory
	}
	if t.removed[h.from] {
		return nil, Removed
	}
	if l := t.inbound[h.from]; l != nil && l.excludes(h) {
		l.recordRival(conn)
		return nil, IDInUse
	}
	if h.purpose == purposeStream {
		if !t.streams.tryAcquire() {
			return nil, Busy
		}
		t.conns[conn] = h.from
		return nil, 0
	}
	l, reason := t.joinLink(conn, h)
	if reason == 0 {
		t.conns[conn] = h.from
	}
	return l, reason
}

// joinLink adds a connection to its link, which is the set of inbound connections from one peer. It
// creates the link if needed. A new link replaces the older link from the same peer, and the older
// link is closed. mu must be held.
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
	if l == nil && len(t.inbound) >= t.cfg.MaxPeers && (*t.peers.Load())[h.from] == nil {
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

	// lastUsed is the sequence number of the link that connEnded reports as lost; 0 means no report.
	// After the first message or ping, it is the number of this link. Before, it is the number of the
	// working link that this link has replaced, if there was one.
	lastUsed atomic.Uint64

	// Guarded by t.mu.
	conns  [channels]net.Conn
	active int  // number of open connections
	closed bool // after a failure, after RemovePeer, or replaced by a newer link
	// contested is when the link first excluded another process, or the zero time.
	contested time.Time
}

// excludes reports whether h comes from a second process with the ID of the peer. Two such processes would displace the
// links of each other, and cause elections. Only a link with a Control connection ends by itself if its process has
// died. t.mu must be held.
func (l *inboundLink) excludes(h hello) bool {
	return l.incarnation != h.incarnation && !l.closed && l.conns[Control] != nil
}

// recordRival logs a copy of the peer. A restart is the other cause of a second process, but the link of the old process
// would have ended after PeerTimeout. t.mu must be held.
func (l *inboundLink) recordRival(conn net.Conn) {
	if l.contested.IsZero() {
		l.contested = time.Now()
	}
	if time.Since(l.contested) <= 2*l.t.cfg.PeerTimeout {
		return
	}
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
		<-l.previousDone
	}
	if ch == Control {
		if p := (*l.t.peers.Load())[l.from]; p != nil {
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
// connect. connEnded does not report such a link as lost. There is one exception: if this member has
// closed a working link in order to accept l, connEnded reports the loss of that working link.
func (l *inboundLink) connEnded() {
	t := l.t
	t.mu.Lock()
	p, used := (*t.peers.Load())[l.from], l.lastUsed.Load()
	lost := p != nil && used != 0 && !l.closed && t.runCtx.Err() == nil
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
			if p := (*l.t.peers.Load())[l.from]; p != nil {
				p.lastPart.Store(int64(l.t.now()))
			}
		}
	}
	for first := true; ; first = false {
		k, payload, err := r.next()
		if err != nil {
			return err
		}
		if first {
			l.lastUsed.Store(l.opened)
		}
		if p := (*l.t.peers.Load())[l.from]; p != nil {
			p.received.Add(uint64(frameHeader + len(payload)))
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
