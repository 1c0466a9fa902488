package transport

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"
)

// renewRetry is the delay before the next attempt if [Transport.Renew] has failed to replace the
// connections to a peer.
const renewRetry = 2 * time.Second

// Renew replaces the link to every peer by one with new connections from Config.Dial. It
// is used after a change of certificates, so that peers authenticate again. Renew does
// not wait.
//
// New messages are queued in order during the renewal, and messages on the old
// connections are given time to arrive. PeerDown is not called. If the new connections
// fail, the old link remains in use, the failure is logged, and the renewal is repeated.
func (t *Transport) Renew() {
	for _, p := range *t.peers.Load() {
		select {
		case p.renew <- struct{}{}:
		default: // already requested
		}
	}
}

// renewLink replaces the link l by a link with new connections. The caller must call serve() on the
// returned link.
//
// The result is nil after a failure. If dialing fails, l remains in use. If the handshake fails, l
// is closed too.
func (p *peer) renewLink(l *outboundLink) *outboundLink {
	ctx, cancel := context.WithTimeout(p.ctx, p.t.cfg.HandshakeTimeout)
	defer cancel()
	next := newOutboundLink(p, l.opened)
	next.incarnation = l.incarnation
	addr, err := p.dialAll(ctx, next)
	if err != nil {
		if p.ctx.Err() == nil {
			level := p.t.logLevel(fmt.Sprint("renew", p.id))
			p.t.cfg.Logger.Log(p.ctx, level, "peer connection not renewed; the old one remains in use",
				"peer", fmt.Sprintf("%x", p.id), "error", err)
		}
		return nil
	}
	next.addr = addr
	if !p.link.CompareAndSwap(l, next) { // lost in the meantime
		next.close()
		return nil
	}
	l.drain(ctx)
	l.replaced.Store(true) // the first handshake makes the peer close l
	h := p.t.hello(p.id)
	h.link = p.t.lastLink.Add(1)
	if err := p.handshakeAll(ctx, next, addr, h); err != nil {
		next.fail(err)
		l.fail(err)
		return nil
	}
	l.fail(errReplaced)
	return next
}

// dialAll opens all connections of the link l. It uses the first address of the peer that
// works, and returns this address.
func (p *peer) dialAll(ctx context.Context, l *outboundLink) (addr string, err error) {
	err = errNoAddress
	for _, addr = range *p.addrs.Load() {
		var wg sync.WaitGroup
		var errs [channels]error
		for ch := range channels {
			wg.Go(func() {
				dctx, cancel := context.WithTimeout(ctx, p.t.cfg.DialTimeout)
				defer cancel()
				l.conns[ch], errs[ch] = p.t.cfg.Dial(dctx, addr)
			})
		}
		wg.Wait()
		if err = firstCause(errs[:]); err == nil {
			return addr, nil
		}
		for ch, conn := range l.conns {
			if conn != nil {
				_ = conn.Close() // unused
				l.conns[ch] = nil
			}
		}
	}
	return "", err
}

func (p *peer) handshakeAll(ctx context.Context, l *outboundLink, addr string, h hello) error {
	var wg sync.WaitGroup
	var welcomes [channels]welcome
	var errs [channels]error
	for ch := range channels {
		wg.Go(func() {
			h := h
			h.purpose = uint8(ch)
			stop := context.AfterFunc(ctx, func() { _ = l.conns[ch].Close() })
			defer stop()
			welcomes[ch], errs[ch] = dialHandshake(ctx, l.conns[ch], addr, h)
		})
	}
	wg.Wait()
	if err := firstCause(errs[:]); err != nil {
		return err
	}
	if welcomes[Control].incarnation != l.incarnation {
		return errRestarted
	}
	return ctx.Err()
}

func dialHandshake(ctx context.Context, conn net.Conn, addr string, h hello) (w welcome, err error) {
	if _, err := conn.Write(h.encode()); err != nil {
		return w, contextError(ctx, err)
	}
	if w, err = readWelcome(conn); err != nil {
		return w, fmt.Errorf("handshake with %s: %w", addr, contextError(ctx, err))
	}
	return w, checkWelcome(addr, h, w)
}

// drain waits until the peer has read all messages on l. It sends a ping on each
// connection and waits for the responses.
func (l *outboundLink) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, l.p.t.closeTimeout())
	defer cancel()
	pinged := l.p.t.now()
	for ch := range Channel(channels) {
		l.pingOn(ch)
	}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for {
		if l.allPongedSince(pinged) {
			return
		}
		select {
		case <-tick.C:
		case <-l.closed:
			return
		case <-ctx.Done():
			return
		}
	}
}

// allPongedSince reports whether each connection has received the response to a ping that was sent
// at or after the time t.
func (l *outboundLink) allPongedSince(t time.Duration) bool {
	for ch := range l.lastPonged {
		if l.lastPonged[ch].Load() < int64(t) {
			return false
		}
	}
	return true
}

func (l *outboundLink) close() {
	for ch := range channels {
		_ = l.conns[ch].Close() // unused
		l.queues[ch].close()
	}
}
