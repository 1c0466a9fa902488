package server

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
)

// http2Preface is the start of the HTTP/2 connection preface (RFC 9113, section
// 3.4). No HTTP/1 request starts with it.
const http2Preface = "PRI "

// splitter accepts connections and detects their protocol by the first bytes.
// It passes HTTP/2 connections to gRPC's transport and all others to net/http.
// Serving gRPC through net/http takes 3.5 times the CPU time per call.
type splitter struct {
	cfg         Config
	limits      *limits
	grpc, http  *connQueue
	connections atomic.Int64
	rejected    atomic.Uint64 // connections with a TLS error
	open        *connTable
	traffic     traffic
	detecting   sync.WaitGroup
}

// traffic counts the bytes of gRPC connections, without TLS overhead.
type traffic struct{ received, sent atomic.Uint64 }

func newSplitter(cfg Config, addr net.Addr, l *limits) *splitter {
	return &splitter{cfg: cfg, limits: l, open: newConnTable(), grpc: newConnQueue(addr), http: newConnQueue(addr)}
}

func (s *splitter) accept(ctx context.Context, l net.Listener) error {
	own, ok := l.(*listener)
	if !ok {
		own = &listener{tls: s.cfg.TLS}
	}
	var pause time.Duration
	for {
		raw, err := l.Accept()
		if ctx.Err() != nil {
			if err == nil {
				_ = raw.Close()
			}
			return nil
		}
		var temporary interface{ Temporary() bool }
		switch {
		case err == nil:
			pause = 0
			s.admit(ctx, raw, own)
			s.open.waitForClosing(ctx)
		case errors.As(err, &temporary) && temporary.Temporary():
			// The process probably has no free file descriptors. Retry after a pause, as net/http does.
			pause = min(max(2*pause, 5*time.Millisecond), time.Second)
			s.cfg.Logger.Warn("cannot accept a connection", "err", err, "retry", pause)
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			}
		default:
			return err
		}
	}
}

// admit checks the connection limits for a new connection. It closes the connection, or starts the
// detection of its protocol. from is the listener that accepted the connection.
func (s *splitter) admit(ctx context.Context, raw net.Conn, from *listener) {
	key := s.limits.callers.addressKey(addressOfPeer(raw.RemoteAddr()))
	if s.connections.Add(1) > int64(s.cfg.Connections) || !s.open.makeRoom(raw) || !s.limits.addresses.acquire(key) {
		s.connections.Add(-1)
		_ = raw.Close()
		s.limits.connectionRejected(raw)
		return
	}
	c := &conn{Conn: raw, serving: from.serving, slowReaders: s.limits.slowReaders, opened: time.Now(), address: key, results: s.limits.results}
	c.pendingWrite.abort = func() { _ = raw.Close() } // a blocked write returns an error
	forget := s.limits.slowReaders.add(&c.pendingWrite)
	c.onClose = func() {
		forget()
		if c.incomplete != nil {
			c.incomplete.close()
		}
		s.open.remove(c)
		s.limits.results.releaseConn(c) // after remove, see ReserveResult
		c.afterResponse.run(true)
		s.limits.addresses.release(key)
		s.connections.Add(-1)
	}
	s.open.add(c)
	s.detecting.Go(func() {
		if err := s.detectProtocol(ctx, c, from); err != nil {
			s.logRejection(raw.RemoteAddr(), err)
			if isTLSError(err) {
				waitForAlert(ctx, raw)
			}
			_ = c.Close()
		}
	})
}

func isTLSError(err error) bool { return strings.Contains(err.Error(), "tls: ") }

// After a failed TLS handshake, the server reads and discards client data within these limits.
const alertBytes, alertTime = 64 << 10, time.Second / 2

// waitForAlert waits until the client has read the TLS alert and has closed the connection. If the server closed the
// connection first, the next write of the client would fail, and the client would not read the reason.
func waitForAlert(ctx context.Context, raw net.Conn) {
	if c, ok := raw.(interface{ CloseWrite() error }); ok {
		_ = c.CloseWrite() // after an error, the read below fails too
	}
	_ = raw.SetReadDeadline(time.Now().Add(alertTime)) // as above
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	_, _ = io.CopyN(io.Discard, raw, alertBytes) // ends with an error
}

// logRejection logs a rejected connection. It logs a TLS error, such as an unknown certificate, as
// a warning the 1st, 2nd, 4th, 8th, … time. It logs all other cases at the debug level, because
// other errors are normal. For example, port scans cause them.
func (s *splitter) logRejection(remote net.Addr, err error) {
	level := slog.LevelDebug
	if isTLSError(err) {
		if n := s.rejected.Add(1); n&(n-1) == 0 {
			level = slog.LevelWarn
		}
	}
	s.cfg.Logger.Log(context.Background(), level, "connection rejected", "err", err, "remote", remote)
}

// detectProtocol does the TLS handshake, reads the first bytes of c and passes
// c to the server of its protocol.
func (s *splitter) detectProtocol(ctx context.Context, c *conn, from *listener) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Handshake)
	defer cancel()
	raw := c.Conn
	unbind := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })
	defer unbind()
	encrypted := from.tls != nil
	if from.plain {
		first := make([]byte, 1)
		if _, err := io.ReadFull(raw, first); err != nil {
			return err
		}
		encrypted = first[0] == tlsHandshake
		c.Conn = &replayConn{raw, first}
	}
	if encrypted {
		t := tls.Server(c.Conn, from.tls)
		if err := t.HandshakeContext(ctx); err != nil {
			return err
		}
		state := t.ConnectionState()
		c.Conn, c.tls = t, &state
	}
	first := make([]byte, len(http2Preface))
	if _, err := io.ReadFull(c.Conn, first); err != nil {
		return err
	}
	c.peeked = first
	grpc := string(first) == http2Preface
	if err := c.serving.allows(grpc); err != nil {
		return err
	}
	// Stop the handshake timeout, so that it cannot interrupt the established connection.
	if !unbind() {
		return ctx.Err()
	}
	if grpc {
		detectLostClient(raw)
		c.traffic = &s.traffic
		c.incomplete = newIncompleteConn(s.limits.incomplete, c.pendingWrite.abort)
		c.incomplete.conn, c.incomplete.send, c.incomplete.usage = c, c.send, &c.usage
		c.incomplete.requests, c.incomplete.waiters = s.limits.requests, &s.limits.streamHandlers
		c.incomplete.addQueued = func(bytes int64) { c.table.addUsed(c, bytes) }
		return s.grpc.put(ctx, c)
	}
	return s.http.put(ctx, c)
}

// tlsHandshake is the first byte of every TLS connection (RFC 8446, section 5.1).
const tlsHandshake = 22

type replayConn struct {
	net.Conn
	first []byte
}

func (c *replayConn) Read(p []byte) (int, error) {
	if len(c.first) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.first)
	c.first = c.first[n:]
	return n, nil
}

// wait blocks until all protocol detections have ended. Their context must already be canceled.
func (s *splitter) wait() { s.detecting.Wait() }

type conn struct {
	net.Conn
	// peeked contains the bytes that were read to detect the protocol. The next Read returns them.
	peeked  []byte
	tls     *tls.ConnectionState // nil without TLS
	serving Serving
	table   *connTable
	id      uint64 // in table
	address uint64 // key of the client's address
	opened  time.Time
	usage   connUsage
	results *memoryPool
	aborted atomic.Bool // closed because of a limit
	// largeBytes is the number of bytes that the client has sent for large requests.
	largeBytes atomic.Int64
	// headerBytes is the size of the header of the current HTTP/1 request.
	headerBytes atomic.Int64
	// writes is the number of completed writes to the client.
	writes atomic.Int64
	// afterResponse contains the functions that release the memory of responses of the JSON gateway.
	afterResponse deferredCalls
	// gatewayWindow is the flow control of this connection's latest JSON gateway stream, or nil.
	gatewayWindow atomic.Pointer[gatewayWindow]
	closeOnce     sync.Once
	onClose       func()
	// pendingWrite tracks the current write. The monitor in the field slowReaders closes the
	// connection if this write blocks for too long.
	slowReaders  *slowReaders
	pendingWrite pendingWrite
	// The fields traffic and incomplete are nil for HTTP/1. They are set before several goroutines
	// use the connection.
	traffic    *traffic
	incomplete *incompleteConn
}

// Read returns the peeked bytes first.
func (c *conn) Read(p []byte) (int, error) {
	if len(c.peeked) == 0 {
		n, err := c.Conn.Read(p)
		if c.traffic != nil {
			c.traffic.received.Add(uint64(n))
		}
		if c.incomplete != nil {
			c.incomplete.onRead(p[:n])
		} else if c.usage.calls.Load() == 0 {
			c.countHeader(int64(n))
		}
		return n, err
	}
	n := copy(p, c.peeked)
	c.peeked = c.peeked[n:]
	return n, nil
}

// A client must read at least maxWrite bytes of a blocked write within [ClientLimits.SlowReader].
const maxWrite = 256 << 10

// Write implements [net.Conn]. If the client does not read the data in time, Write closes the connection.
func (c *conn) Write(p []byte) (n int, err error) {
	if c.incomplete != nil {
		return c.incomplete.write(p)
	}
	return c.send(p)
}

// send writes p in parts of at most maxWrite bytes. If the client does not read a part in time,
// send closes the connection.
func (c *conn) send(p []byte) (n int, err error) {
	for part := p; err == nil && (len(part) > 0 || n == 0); part = p[n:] {
		var wrote int
		c.slowReaders.begin(&c.pendingWrite)
		wrote, err = c.Conn.Write(part[:min(len(part), maxWrite)])
		c.pendingWrite.end()
		c.writes.Add(1)
		n += wrote
		if len(p) == 0 {
			break
		}
	}
	if c.traffic != nil {
		c.traffic.sent.Add(uint64(n))
	}
	return n, err
}

// Close closes the connection, which then no longer counts for the connection limits.
func (c *conn) Close() error {
	c.closeOnce.Do(c.onClose)
	return c.Conn.Close()
}

// LocalAddr returns the local address, with a reference to c for connTable.connOf.
func (c *conn) LocalAddr() net.Addr { return connAddr{c.Conn.LocalAddr(), c} }

// connQueue is a [net.Listener] that accepts the connections passed to put.
type connQueue struct {
	addr  net.Addr
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func newConnQueue(addr net.Addr) *connQueue {
	return &connQueue{addr: addr, conns: make(chan net.Conn), done: make(chan struct{})}
}

// put waits until Accept has returned c. It returns an error if the queue is closed or ctx ends
// first.
func (q *connQueue) put(ctx context.Context, c *conn) error {
	if err := c.SetDeadline(time.Time{}); err != nil {
		return err
	}
	select {
	case q.conns <- c:
		return nil
	case <-q.done:
		return net.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (q *connQueue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.done:
		return nil, net.ErrClosed
	}
}

// Close makes Accept and put return an error.
func (q *connQueue) Close() error {
	q.once.Do(func() { close(q.done) })
	return nil
}

// Addr returns the address of the first listener.
func (q *connQueue) Addr() net.Addr { return q.addr }

// splitCredentials passes the result of the splitter's TLS handshake to gRPC.
type splitCredentials struct{}

// ServerHandshake returns the TLS state of c. The handshake is already complete.
func (splitCredentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if s, ok := c.(*conn); ok && s.tls != nil {
		return c, credentials.TLSInfo{
			State:          *s.tls,
			CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
		}, nil
	}
	return c, nil, nil
}

// ClientHandshake is not supported.
func (splitCredentials) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.ErrUnsupported
}

// Info returns the protocol name.
func (splitCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "split"}
}

// Clone returns c, which has no state.
func (c splitCredentials) Clone() credentials.TransportCredentials { return c }

// OverrideServerName does nothing on a server.
func (splitCredentials) OverrideServerName(string) error { return nil }
