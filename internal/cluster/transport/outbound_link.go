package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// outboundLink contains the three connections on which this member sends messages to a peer.
type outboundLink struct {
	p           *peer
	addr        string
	incarnation uint64 // of the peer
	opened      uint64 // sequence number from Transport.lastLink; a renewed link has that of the old link
	conns       [channels]net.Conn
	queues      [channels]*sendQueue
	replaced    atomic.Bool            // a new link is about to replace this one: do not report the loss
	lastPonged  [channels]atomic.Int64 // send time of the last ping with a response

	once   sync.Once
	closed chan struct{} // closed by fail
	cutErr error         // set by fail if the link broke while the peer was responding
}

// newOutboundLink returns a link that has send queues but no connections yet.
func newOutboundLink(p *peer, opened uint64) *outboundLink {
	l := &outboundLink{p: p, opened: opened, closed: make(chan struct{})}
	for ch := range Channel(channels) {
		l.queues[ch] = newSendQueue(p.t.cfg.queueBytes(ch), &p.sent)
	}
	return l
}

// serve sends messages until the connections of l are lost or replaced. It then waits until their
// goroutines have ended. If l was replaced, serve returns the new link, and the caller must call
// serve on it. Otherwise serve returns nil.
func (l *outboundLink) serve() (next *outboundLink) {
	p := l.p
	stop := context.AfterFunc(p.ctx, func() { l.fail(context.Canceled) })
	defer stop()
	p.t.cfg.Logger.Info("peer connected", "peer", fmt.Sprintf("%x", p.id))
	p.reportUp(l)
	var wg sync.WaitGroup
	defer wg.Wait()
	l.start(&wg)
	wg.Go(l.keepPinging) // also during a renewal, which can take longer than PeerTimeout
	retry := time.NewTimer(0)
	retry.Stop()
	defer retry.Stop()
	for {
		select {
		case <-l.closed:
			return nil
		case <-p.renew:
		case <-retry.C:
		}
		next = p.renewLink(l)
		if next != nil {
			return next
		}
		retry.Reset(renewRetry)
	}
}

func (l *outboundLink) start(wg *sync.WaitGroup) {
	for ch, conn := range l.conns {
		limitRetransmissions(conn, 2*l.p.t.cfg.PeerTimeout)
		wg.Go(func() {
			if err := l.queues[ch].writeTo(conn); err != nil {
				l.fail(err)
			}
		})
		wg.Go(func() {
			l.fail(l.readPongs(conn, Channel(ch)))
		})
	}
}

// fail closes the link because of err, and reports the loss of the link immediately.
func (l *outboundLink) fail(err error) {
	l.once.Do(func() {
		p := l.p
		wasResponding := p.t.now()-time.Duration(p.lastPong.Load()) < p.t.cfg.PeerTimeout/2
		if wasResponding && !l.replaced.Load() && !errors.Is(err, net.ErrClosed) {
			l.cutErr = err
		}
		p.link.CompareAndSwap(l, nil)
		if !l.replaced.Load() {
			p.reportDown(l.incarnation, l.opened)
		}
		for ch := range channels {
			l.conns[ch].Close()
			l.queues[ch].close()
		}
		if p.ctx.Err() == nil && !l.replaced.Load() {
			p.t.cfg.Logger.Info("peer connection lost", "peer", fmt.Sprintf("%x", p.id), "error", err)
		}
		close(l.closed)
	})
}

func (l *outboundLink) keepPinging() {
	tick := time.NewTicker(max(l.p.t.cfg.PeerTimeout/6, time.Millisecond))
	defer tick.Stop()
	for {
		l.ping()
		select {
		case <-tick.C:
		case <-l.closed:
			return
		}
	}
}

func (l *outboundLink) ping() { l.pingOn(Control) }

func (l *outboundLink) pingOn(ch Channel) {
	var b [8]byte
	binary.LittleEndian.PutUint64(b[:], uint64(l.p.t.now()))
	l.queues[ch].put(kindPing, b[:])
}

// readPongs reads the peer's responses to pings until an error occurs.
func (l *outboundLink) readPongs(conn net.Conn, ch Channel) error {
	r := frameReader{r: conn, max: 8, reuse: true}
	// Only the Control connection is pinged regularly, so silence on the other connections is not
	// an error.
	if ch == Control {
		r.r = newTimeoutConn(conn, l.p.t.cfg.PeerTimeout)
	}
	for {
		k, b, err := r.next()
		switch {
		case err != nil:
			return err
		case k != kindPong || len(b) != 8:
			return errUnexpected
		}
		sent := time.Duration(binary.LittleEndian.Uint64(b))
		l.lastPonged[ch].Store(int64(sent))
		if ch == Control {
			l.p.handlePong(l, sent)
		}
	}
}
