package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/internal/sys/posix"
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
			t.cfg.Logger.Warn(logged.AcceptPeer, "error", err)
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
		if t.cfg.HandshakeFailed != nil && !isRoutine(err) {
			t.cfg.HandshakeFailed(conn.RemoteAddr(), err)
		}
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
	if err != nil { // do not log successful calls, because the bootstrap makes several per second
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
	if reason == NoCluster {
		t.recordClusterCaller(conn, h)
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

// ClusterCaller is a member of a cluster that has connected while this process had no cluster.
type ClusterCaller struct {
	Cluster uint64
	Host    string
	At      time.Time
}

// LastClusterCaller returns the last member that has expected another member at this address, or
// nil.
func (t *Transport) LastClusterCaller() *ClusterCaller { return t.clusterCaller.Load() }

func (t *Transport) recordClusterCaller(conn net.Conn, h hello) {
	if h.cluster == 0 || h.to == t.cfg.ID { // this process is just forming or joining that cluster
		return
	}
	host := conn.RemoteAddr().String()
	if withoutPort, _, err := net.SplitHostPort(host); err == nil {
		host = withoutPort
	}
	t.clusterCaller.Store(&ClusterCaller{Cluster: h.cluster, Host: host, At: time.Now()})
}

const (
	// logInterval is the minimum time between two messages about the same problem. A limit is
	// necessary because other processes retry forever.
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

// rejectionLogLevel returns the level at which a rejected connection is logged. The level is Debug
// for repetitions, and for reasons that are normal during a start or a reconnection.
func (t *Transport) rejectionLogLevel(h hello, reason RejectReason) slog.Level {
	switch reason {
	case NoCluster, Self, Superseded, OtherHistory, IDInUse:
		return slog.LevelDebug
	}
	return t.logLevel(fmt.Sprint(h.from, reason))
}

// handshakeLogLevel returns the level at which a failed handshake is logged.
func (t *Transport) handshakeLogLevel(from string, err error) slog.Level {
	if host, _, splitErr := net.SplitHostPort(from); splitErr == nil {
		from = host
	}
	if isRoutine(err) {
		return slog.LevelDebug
	}
	return t.logLevel(from + err.Error())
}

// isRoutine reports whether a failed handshake needs no attention. Load balancers and health checks
// close their connections early, and the other side reports a [RejectReason].
func isRoutine(err error) bool {
	var timeout net.Error
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed), posix.IsError(err, syscall.ECONNRESET),
		errors.Is(err, syscall.EPIPE), errors.Is(err, errRejected), errors.As(err, &timeout) && timeout.Timeout():
		return true
	}
	return false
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
