// Package peertls encrypts the connections between members with TLS, and tracks the open
// connections, so that connections with an old cluster secret can be closed.
package peertls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/sys/tlserr"
)

// TLS encrypts connections between members. A nil *TLS leaves them unencrypted.
type TLS struct {
	server *tls.Config
	client func() *tls.Config
	// fromSecret means that the certificates are derived from the cluster secret.
	fromSecret bool

	mu   sync.Mutex
	open []*conn
}

// New returns a [TLS], or nil if the parameter server is nil.
//   - server is the configuration for inbound connections.
//   - client is a function that returns the configuration for each outbound connection. If its
//     ServerName is empty, the host of the dialed address is used.
//   - fromSecret means that the certificates are derived from the cluster secret. It selects the
//     error texts.
func New(server *tls.Config, client func() *tls.Config, fromSecret bool) *TLS {
	if server == nil {
		return nil
	}
	return &TLS{server: server, client: client, fromSecret: fromSecret}
}

// Listener returns a listener that accepts TLS connections. The handshake runs when the transport
// first reads from a connection, within the timeout of the transport.
func (t *TLS) Listener(l net.Listener) net.Listener {
	if t == nil {
		return l
	}
	return listener{Listener: l, tls: t}
}

type listener struct {
	net.Listener
	tls *TLS
}

func (l listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	below := &batchConn{Conn: raw}
	return l.tls.track(tls.Server(below, l.tls.server), below), nil
}

// Dial connects to the member at addr. It calls the function dial to open the TCP connection.
func (t *TLS) Dial(ctx context.Context, addr string, dial func(ctx context.Context, addr string) (net.Conn, error)) (net.Conn, error) {
	raw, err := dial(ctx, addr)
	if err != nil || t == nil {
		return raw, err
	}
	cfg := t.client().Clone()
	if cfg.ServerName == "" {
		if cfg.ServerName, _, err = net.SplitHostPort(addr); err != nil {
			_ = raw.Close()
			return nil, err
		}
	}
	below := &batchConn{Conn: raw}
	c := tls.Client(below, cfg)
	if err := c.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, t.explain(err)
	}
	tracked := t.track(c, below)
	tracked.used.Store(true)
	return tracked, nil
}

// conn is an open connection. Its method Close does not send the TLS message close_notify, because
// sending it can block for seconds if the peer does not read. The transport detects incomplete data
// without that message.
type conn struct {
	*tls.Conn
	raw      *batchConn
	tls      *TLS
	batching sync.Mutex // held during [conn.WriteBuffers]
	// The flag "used" is set when the connection has proven to work. For an outbound connection,
	// this is after the TLS handshake. For an inbound connection, it is when the first data
	// arrives.
	used atomic.Bool
}

// Read implements [net.Conn]. The first call runs the handshake of an inbound connection.
func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && !c.used.Load() {
		c.used.Store(true)
	}
	if err != nil {
		err = c.tls.explain(err)
	}
	return n, err
}

// OnReceive makes Read call f whenever bytes arrive, even if they complete no record. Only the
// goroutine that reads may call OnReceive.
func (c *conn) OnReceive(f func()) { c.raw.onReceive = f }

// HandshakeError is a failed TLS handshake whose cause is known. Its text tells the operator what
// to do.
type HandshakeError struct {
	Reason string
	// ByPeer means that the other process has rejected this one.
	ByPeer bool
	leaf   *x509.Certificate
}

// Certificate returns the certificate that this process has rejected, or nil.
func (e *HandshakeError) Certificate() *x509.Certificate { return e.leaf }

func (e *HandshakeError) Error() string { return e.Reason }

// Permanent returns true: the handshake fails again until the settings of a member change.
func (e *HandshakeError) Permanent() bool { return true }

const (
	otherSecret = "the process at this address uses another secret or another cluster name; use the same name and secret on all members; " +
		"a machine that has missed a replacement of the keys must join again with a new join token"
	otherAuthority = "the certificates are signed by different authorities; use certificates of one authority on all members"
	ownCertificate = "the process at this address has a certificate that is not derived from the secret; " +
		"use the same peer TLS settings on all members"
	// otherCause tells the operator to read the peer's log, because a TLS alert does not say why
	// the peer has rejected the connection.
	otherCause = "its log shows the reason, for example a name that it does not allow, an expired certificate or an unknown authority"
)

// ErrOtherSecret means that the certificate of the other process is derived from another secret.
var ErrOtherSecret error = &HandshakeError{Reason: otherSecret}

// ErrNoPeerPort means that a TLS server has refused the protocol of the members.
var ErrNoPeerPort error = &HandshakeError{Reason: "the TLS server at this address is no peer port, but a client port or another program"}

// explain converts a known TLS error to a [HandshakeError] that describes the cause. It returns
// other errors unchanged. The result includes the text of err, unless it is one of the variables.
func (t *TLS) explain(err error) error {
	var header tls.RecordHeaderError
	var unknown x509.UnknownAuthorityError
	var invalid x509.CertificateInvalidError
	var remote *net.OpError
	switch {
	case errors.As(err, &header):
		return &HandshakeError{Reason: fmt.Sprintf(
			"the other process does not use TLS between members; use the same secret or certificates on all members (%v)", err)}
	case errors.As(err, &unknown) && t.fromSecret:
		return ErrOtherSecret
	case errors.As(err, &invalid) && t.fromSecret: // derived certificates are checked at a fixed time
		return &HandshakeError{Reason: ownCertificate}
	case errors.As(err, &unknown):
		return &HandshakeError{Reason: fmt.Sprintf("%s (%v)", otherAuthority, err), leaf: tlserr.RejectedCertificate(err)}
	case tlserr.IsAlert(err, tlserr.NoApplicationProtocol):
		return ErrNoPeerPort
	case tlserr.IsAlert(err, tlserr.ProtocolVersion):
		return &HandshakeError{Reason: fmt.Sprintf("the other process has no TLS version in common with this member (%v)", err)}
	case errors.As(err, &remote) && remote.Op == "remote error":
		cause := otherCause
		if t.fromSecret {
			cause = otherSecret
		}
		reason := fmt.Sprintf("the other process rejected the certificate of this member (%v); %s", remote, cause)
		return &HandshakeError{Reason: reason, ByPeer: true}
	}
	return err
}

func (c *conn) Close() error {
	c.tls.mu.Lock()
	if i := slices.Index(c.tls.open, c); i >= 0 {
		c.tls.open = slices.Delete(c.tls.open, i, i+1)
	}
	c.tls.mu.Unlock()
	return c.raw.Close()
}

func (t *TLS) track(tlsConn *tls.Conn, raw *batchConn) *conn {
	c := &conn{Conn: tlsConn, raw: raw, tls: t}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open = append(t.open, c)
	return c
}

// CloseUnless closes the connections that the callback rejects, and returns their number. It skips
// connections that are still in the handshake.
func (t *TLS) CloseUnless(accept func(*tls.ConnectionState) bool) (closed int) {
	rejected := t.rejected(accept)
	for _, c := range rejected {
		_ = c.Close() // the transport reports the broken connection
	}
	return len(rejected)
}

// CountUnless returns the number of connections that [TLS.CloseUnless] would close.
func (t *TLS) CountUnless(accept func(*tls.ConnectionState) bool) int { return len(t.rejected(accept)) }

func (t *TLS) rejected(accept func(*tls.ConnectionState) bool) []*conn {
	t.mu.Lock()
	open := slices.Clone(t.open)
	t.mu.Unlock()
	return slices.DeleteFunc(open, func(c *conn) bool {
		if !c.used.Load() {
			return true // ConnectionState would wait for the handshake
		}
		state := c.ConnectionState()
		return accept(&state)
	})
}
