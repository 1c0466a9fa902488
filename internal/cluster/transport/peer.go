package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

const (
	firstRetry = 50 * time.Millisecond
	lastRetry  = time.Second

	maxLoggedErrors = 32
)

// The timing of dormant peers, in multiples of Config.PeerTimeout; see [PeerStatus.Dormant].
const (
	dormantAfter = 20
	dormantRetry = 5
)

var (
	errNoAddress  = errors.New("transport: the peer has no known address")
	errRestarted  = errors.New("transport: the peer has restarted")
	errUnexpected = errors.New("transport: received a frame of an unexpected type")
	errReplaced   = errors.New("transport: connection closed, because a newer connection to the same member replaced it")
)

// peer maintains the link to one member.
type peer struct {
	// Set by newPeer, then read only.
	t        *Transport
	id       uint64
	ctx      context.Context // ends with RemovePeer or Run
	cancel   context.CancelFunc
	retryNow chan struct{} // ends the wait before the next attempt
	renew    chan struct{} // requests a new link; see Transport.Renew

	// Any goroutine may read these.
	addrs          atomic.Pointer[[]string]
	link           atomic.Pointer[outboundLink] // nil if not connected
	rtt            atomic.Int64
	baseRTT        atomic.Int64 // see PeerStatus.Distance
	appends        arrival      // of the frames on Append
	lastPong       atomic.Int64 // time of the last ping response, or of the creation of the peer
	streamDelay    atomic.Int64 // see Transport.SendStream
	hasResponded   atomic.Bool
	dormant        atomic.Bool
	dropped        atomic.Uint64
	droppedControl atomic.Uint64 // messages dropped on Control
	// Bytes, including frame headers.
	sent, received atomic.Uint64

	mu           sync.Mutex    // also serializes PeerUp and PeerDown
	lastLoss     uint64        // sequence number of the newest link at the time of the last PeerDown
	lastLossAt   time.Duration // time of the last PeerDown
	reportedUp   bool          // the last notification was PeerUp
	err          error         // of the last attempt to connect
	cuts         uint64        // see PeerStatus.Cuts
	cutErr       error
	loggedErrors map[string]bool // errors that were logged since the last link
}

func newPeer(t *Transport, id uint64, addrs []string) *peer {
	p := &peer{t: t, id: id, retryNow: make(chan struct{}, 1), renew: make(chan struct{}, 1), loggedErrors: map[string]bool{}}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.addrs.Store(&addrs)
	p.lastPong.Store(int64(t.now()))
	return p
}

func (p *peer) retry() {
	select {
	case p.retryNow <- struct{}{}:
	default:
	}
}

func (p *peer) status() PeerStatus {
	s := PeerStatus{
		ID: p.id, RoundTrip: time.Duration(p.rtt.Load()), Dropped: p.dropped.Load(), DroppedControl: p.droppedControl.Load(),
		Sent: p.sent.Load(), Received: p.received.Load(), Distance: time.Duration(p.baseRTT.Load()),
		HasResponded: p.hasResponded.Load(), Dormant: p.dormant.Load(),
	}
	s.Inbound, s.Rival = p.t.inboundFrom(p.id)
	s.Silent = max(0, p.t.now()-time.Duration(p.lastPong.Load()))
	if l := p.link.Load(); l != nil {
		s.Connected = true
		s.Addr = l.addr
		for ch, b := range l.queues {
			s.Queued[ch] = b.queued()
		}
	}
	p.mu.Lock()
	s.Err = p.err
	s.Cuts, s.CutErr = p.cuts, p.cutErr
	p.mu.Unlock()
	return s
}

// run connects to the peer, and reconnects after failures, until the peer is removed or
// Transport.Run ends.
func (p *peer) run() {
	var wait time.Duration
	var previous *outboundLink
	for attempt := 0; p.ctx.Err() == nil; attempt++ {
		l, err := p.connect(attempt)
		p.recordResult(err)
		p.dormant.Store(err != nil && p.isLongGone())
		if err == nil {
			began := p.t.now()
			p.countCut(previous, l)
			p.link.Store(l)
			for l != nil {
				previous = l
				l = l.serve()
			}
			if p.t.now()-began >= lastRetry {
				wait = 0 // the link was stable: reconnect immediately
				continue
			}
		}
		wait = p.waitForRetry(wait)
		if wait == 0 {
			attempt = -1 // the addresses may be new: start with the first one
		}
	}
}

// countCut examines a lost link, which can be nil. Only the next link shows whether the peer has
// restarted.
func (p *peer) countCut(lost, next *outboundLink) {
	if lost == nil || lost.cutErr == nil || lost.incarnation != next.incarnation {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cuts++
	p.cutErr = lost.cutErr
}

// isLongGone reports whether the peer is optional, and has given no sign of life for a long time.
func (p *peer) isLongGone() bool {
	cfg := &p.t.cfg
	s := p.status()
	isAbsent := !s.Inbound && s.Silent >= dormantAfter*cfg.PeerTimeout
	return isAbsent && cfg.IsOptional != nil && cfg.IsOptional(p.id)
}

// waitForRetry sleeps for about the given delay before the next attempt to connect. It returns the
// delay for the following attempt. A signal on the channel p.retryNow ends the sleep early, and the
// result is then 0.
func (p *peer) waitForRetry(wait time.Duration) time.Duration {
	if wait == 0 {
		wait = firstRetry
	}
	if p.dormant.Load() {
		wait = dormantRetry * p.t.cfg.PeerTimeout
	}
	timer := time.NewTimer(wait/2 + rand.N(wait))
	defer timer.Stop()
	select {
	case <-timer.C:
		return backoff.Next(wait, firstRetry, lastRetry)
	case <-p.retryNow:
		return 0
	case <-p.ctx.Done():
		return 0
	}
}

// recordResult stores the result of an attempt to connect, and logs the error if it was
// not logged before. Each address of a peer can cause a different error.
func (p *peer) recordResult(err error) {
	if p.ctx.Err() != nil {
		return
	}
	p.mu.Lock()
	p.err = err
	known := err == nil || p.loggedErrors[err.Error()]
	switch {
	case err == nil || len(p.loggedErrors) >= maxLoggedErrors:
		p.loggedErrors = map[string]bool{} // log future errors again
	case !known:
		p.loggedErrors[err.Error()] = true
	}
	p.mu.Unlock()
	if !known {
		level := slog.LevelWarn
		if refusal, ok := errors.AsType[*RejectedError](err); ok && refusal.Reason == NoCluster {
			level = slog.LevelDebug // normal during bootstrap and join
		}
		p.t.cfg.Logger.Log(context.Background(), level, "cannot connect to peer", "peer", fmt.Sprintf("%x", p.id), "error", err)
	}
}

func (p *peer) connect(attempt int) (*outboundLink, error) {
	addrs := *p.addrs.Load()
	if len(addrs) == 0 {
		return nil, errNoAddress
	}
	if p.t.cluster.Load() == 0 {
		return nil, errNoCluster
	}
	l := newOutboundLink(p, p.t.lastLink.Add(1))
	l.addr = addrs[attempt%len(addrs)]
	h := p.t.hello(p.id)
	h.link = l.opened
	ctx, cancel := context.WithTimeout(p.ctx, p.t.cfg.HandshakeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	var welcomes [channels]welcome
	var errs [channels]error
	for ch := range channels {
		wg.Go(func() {
			h := h
			h.purpose = uint8(ch)
			l.conns[ch], welcomes[ch], errs[ch] = p.t.dial(ctx, l.addr, h)
			if errs[ch] != nil {
				cancel() // a link needs all connections
			}
		})
	}
	wg.Wait()
	if err := firstCause(errs[:]); err != nil {
		for _, conn := range l.conns {
			if conn != nil {
				conn.Close()
			}
		}
		return nil, err
	}
	l.incarnation = welcomes[Control].incarnation
	return l, nil
}

// firstCause returns the first error in errs that is not a cancellation, because a cancellation can
// be the effect of another error. If there are only cancellations, it returns one of them.
func firstCause(errs []error) (first error) {
	for _, err := range errs {
		if err == nil {
			continue
		}
		if first == nil || errors.Is(first, context.Canceled) {
			first = err
		}
	}
	return first
}

// closeTimeout limits the wait for the last messages on a connection that is about to be closed.
func (t *Transport) closeTimeout() time.Duration { return max(time.Second, t.cfg.PeerTimeout/3) }

func (t *Transport) hello(to uint64) hello {
	return hello{cluster: t.cluster.Load(), from: t.cfg.ID, to: to, incarnation: t.incarnation, scope: t.scope}
}

// dial opens a connection and runs the handshake. ctx limits both steps. DialTimeout
// limits only the opening of the connection.
func (t *Transport) dial(ctx context.Context, addr string, h hello) (_ net.Conn, w welcome, err error) {
	dctx, cancel := context.WithTimeout(ctx, t.cfg.DialTimeout)
	defer cancel()
	conn, err := t.cfg.Dial(dctx, addr)
	if err != nil {
		return nil, w, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer func() {
		if !stop() && err == nil {
			err = ctx.Err()
		}
		if err != nil {
			conn.Close()
		}
	}()
	w, err = dialHandshake(ctx, conn, addr, h)
	return conn, w, err
}

// contextError returns the cancellation cause of ctx if ctx has ended. Otherwise it returns err.
// When ctx ends, the connection is closed, so err would report only a closed connection.
func contextError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// reportUp calls Handler.PeerUp if the link is known to work.
func (p *peer) reportUp(l *outboundLink) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.link.Load() != l || p.reportedUp {
		return // the link was lost again, or this was reported before
	}
	// Report the peer as up only if the link was opened, or has answered a ping, since the
	// connection to the peer was last lost. Any other link may be broken too.
	if l.opened > p.lastLoss || l.lastPonged[Control].Load() >= int64(p.lastLossAt) {
		p.reportedUp = true
		p.t.cfg.Handler.PeerUp(p.id)
	}
}

// reportDown reports to the handler that the connection to the peer was lost. The parameters
// describe the failed link: incarnation identifies the peer process, and opened is the link's
// sequence number.
//
// When a peer stops, both the inbound and the outbound link fail, and each calls reportDown. On a
// busy machine, the second call can come much later. reportDown therefore ignores a call if:
//   - The peer is already reported as down, and the link was opened before that report.
//   - The peer has restarted, and this member is already connected to the new process.
func (p *peer) reportDown(incarnation, opened uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.link.Load()
	reported := !p.reportedUp && opened <= p.lastLoss
	connectedToNewProcess := l != nil && l.incarnation != incarnation
	if reported || connectedToNewProcess || p.ctx.Err() != nil {
		return
	}
	p.lastLoss = p.t.lastLink.Load()
	p.lastLossAt = p.t.now()
	p.reportedUp = false
	p.t.cfg.Handler.PeerDown(p.id)
	if l != nil { // only one direction was lost: send a ping to check the other one
		l.ping()
	}
}

// inboundUp is called when the peer has connected to this member.
func (p *peer) inboundUp(inbound *inboundLink) {
	if l := p.link.Load(); l != nil && l.incarnation != inbound.incarnation && l.opened < inbound.opened {
		// The peer has restarted, and our outbound link still leads to its old process.
		l.fail(errRestarted)
	}
	p.retry()
}

func (p *peer) handlePong(l *outboundLink, sent time.Duration) {
	rtt := p.t.now() - sent
	if rtt < 0 {
		return
	}
	p.rtt.Store(int64(rtt))
	base := cmp.Or(p.baseRTT.Load(), int64(rtt))
	p.baseRTT.Store(min(int64(rtt), base+max(base/2, int64(time.Millisecond))))
	p.lastPong.Store(int64(sent + rtt))
	p.hasResponded.Store(true)
	if report := p.t.cfg.RoundTrip; report != nil {
		report(p.id, rtt)
	}
	p.reportUp(l)
}
