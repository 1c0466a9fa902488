package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/internal/sys/tlserr"
)

// Config configures a Splitter. Only TLS may be nil.
type Config struct {
	// TLS is the default TLS configuration; see [WithProtocols]. A listener from [NewListener] uses
	// its own configuration instead.
	TLS *tls.Config
	// Handshake is the timeout for the TLS handshake and the first bytes of a connection.
	Handshake time.Duration
	Limits    *limits.Limits
	Internals *grpcwire.Internals
	Logger    *slog.Logger
}

// Splitter accepts connections and detects their protocol by the first bytes. It passes HTTP/2
// connections to gRPC's transport and all others to net/http. Serving gRPC through net/http takes
// 3.5 times the CPU time per call.
type Splitter struct {
	cfg        Config
	grpc, http *connQueue
	turns      *handshakeTurns
	rejected   atomic.Uint64 // connections with a TLS error
	distrust   distrust
	traffic    traffic
	detecting  sync.WaitGroup
}

type traffic struct{ received, sent atomic.Uint64 }

// NewSplitter returns a Splitter whose two listeners report the address addr.
func NewSplitter(cfg Config, addr net.Addr) *Splitter {
	return &Splitter{cfg: cfg, grpc: newConnQueue(addr), http: newConnQueue(addr), turns: newHandshakeTurns()}
}

// GRPC returns the listener for gRPC connections. Their TLS handshake is already done, so the gRPC
// server must use [Credentials].
func (s *Splitter) GRPC() net.Listener { return s.grpc }

// HTTP returns the listener for the HTTP server. That server must use [TrackHTTP] as its ConnState
// hook.
func (s *Splitter) HTTP() net.Listener { return s.http }

// Traffic returns the number of bytes of all gRPC connections, without the overhead of TLS.
func (s *Splitter) Traffic() (received, sent uint64) {
	return s.traffic.received.Load(), s.traffic.sent.Load()
}

// Accept accepts connections from l. To stop it, cancel ctx and then close l. It returns an error
// if l fails before ctx has ended.
func (s *Splitter) Accept(ctx context.Context, l net.Listener) error {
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
			s.cfg.Limits.WaitForClosing(ctx)
		case errors.As(err, &temporary) && temporary.Temporary():
			// The process probably has no free file descriptors. Retry after a pause, as net/http
			// does.
			pause = backoff.Next(pause, 5*time.Millisecond, time.Second)
			s.cfg.Logger.Warn(logged.AcceptClient, "err", err, "retry", pause)
			retry.Sleep(ctx, pause)
		default:
			return err
		}
	}
}

// admit checks the connection limits for a new connection. It closes the connection, or starts the
// detection of its protocol. from is the listener that accepted the connection.
func (s *Splitter) admit(ctx context.Context, raw net.Conn, from *listener) {
	account := s.cfg.Limits.Admit(raw)
	if account == nil {
		return
	}
	c := &conn{Conn: raw, serving: from.serving, account: account}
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

func isTLSError(err error) bool {
	return strings.Contains(err.Error(), "tls: ") || tlserr.RejectedCertificate(err) != nil
}

// After a failed TLS handshake, the server reads and discards at most alertBytes bytes from the
// client, for at most alertTime. See waitForAlert for the reason.
const alertBytes, alertTime = 64 << 10, time.Second / 2

// waitForAlert waits until the client has read the TLS alert and has closed the connection. If the
// server closed the connection first, the next write of the client would fail, and the client would
// not read the reason.
func waitForAlert(ctx context.Context, raw net.Conn) {
	if c, ok := raw.(interface{ CloseWrite() error }); ok {
		_ = c.CloseWrite() // after an error, the read below fails too
	}
	_ = raw.SetReadDeadline(time.Now().Add(alertTime)) // as above
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	_, _ = io.CopyN(io.Discard, raw, alertBytes) // ends with an error
}

// logRejection logs a rejected connection.
func (s *Splitter) logRejection(remote net.Addr, err error) {
	// Use the debug level by default. Most rejected connections are harmless, such as port scans.
	level := slog.LevelDebug
	if errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) {
		s.cfg.Limits.Refused(remote, silentClient)
	}
	if isTLSError(err) {
		if leaf := tlserr.RejectedCertificate(err); leaf != nil {
			err = fmt.Errorf("the certificate %.64q: %w", leaf.Subject.CommonName, err)
		}
		s.handshakeFailed(remote, err)
		// Warn only about the 1st, 2nd, 4th, 8th, … TLS error.
		if n := s.rejected.Add(1); n&(n-1) == 0 {
			level = slog.LevelWarn
		}
	}
	s.cfg.Logger.Log(context.Background(), level, "connection rejected", "err", err, "remote", remote)
}

// detectProtocol does the TLS handshake, reads the first bytes of c and passes
// c to the server of its protocol.
func (s *Splitter) detectProtocol(ctx context.Context, c *conn, from *listener) error {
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
		t, err := s.turns.handshake(ctx, c.Conn, from.tls)
		if err != nil {
			answerPlainHTTP(err)
			return err
		}
		c.onClose = s.handshakeSucceeded(raw.RemoteAddr())
		state := t.ConnectionState()
		c.Conn, c.tls = t, &state
	}
	first := make([]byte, len(grpcwire.Preface))
	if _, err := io.ReadFull(c.Conn, first); err != nil {
		return err
	}
	c.peeked = first
	grpc := string(first) == grpcwire.Preface
	if err := c.serving.allows(grpc); err != nil {
		c.account.Refused(err.Error(), "give this client another address of the member")
		return err
	}
	if r := foreignProtocol(first); r != nil { // net/http sends the error
		s.cfg.Limits.Refused(raw.RemoteAddr(), r)
		c.isForeign = true
	}
	// Stop the handshake timeout, so that it cannot interrupt the established connection.
	if !unbind() {
		return ctx.Err()
	}
	if grpc {
		detectLostClient(raw)
		c.traffic = &s.traffic
		c.parser = s.cfg.Internals.NewParser(c.account)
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

// Wait blocks until each accepted connection is closed, or passed to the gRPC or HTTP server.
// Before calling it, cancel the context of Accept, and wait until Accept has returned.
func (s *Splitter) Wait() { s.detecting.Wait() }
