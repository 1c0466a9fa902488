package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/concord-kv/concord/internal/sys/resolver"
	"github.com/concord-kv/concord/kv"
)

// endpoint is the client address of a member, with the connection to it.
type endpoint struct {
	// Set by newEndpoint, then read only.
	client  *Client
	address string
	target  string // host:port or unix://path
	author  authorHeaders
	session *session
	dial    func() (*connection, error)
	http    httpEndpoint // for Concord's HTTP API

	// learned contains the cluster ID and the member ID of an endpoint that [Config.LearnMembers]
	// has found. It is set before the first connection. It is zero for a configured endpoint.
	learned identity
	verify  func(context.Context) error
	hosts   *resolver.Resolver // resolves an address from the member list

	// These fields hold the endpoint's host name and the IP address from its first successful DNS
	// lookup. Both are nil if the endpoint has no host name.
	name *hostName
	ip   atomic.Pointer[string]
	// obsolete is true if the host name no longer resolves to this address, or if the profile no
	// longer lists it. The client removes the endpoint when a call next fails there.
	obsolete atomic.Bool

	// The method watchStalls uses these counters to detect an endpoint that does not respond.
	callsInProgress atomic.Int64
	endedCalls      atomic.Uint64
	reads           atomic.Uint64 // of gRPC's connection
	// These fields hold the state of the endpoint at the previous check for stalled calls. Only
	// [Client.watchStalls] uses them.
	wasWaiting bool
	seenEnded  uint64
	seenReads  uint64

	isProbed  atomic.Bool                   // a call of [Client.probe] is running
	overtaken atomic.Pointer[chan struct{}] // see nextOvertaking
	openCopy  atomic.Pointer[renewal]       // the renewal whose copy waits here, or nil

	// dialTimedOut is the time at which an attempt to connect has timed out. It is nil if the next
	// attempt is free or paid. waitingDials counts the attempts that wait for their token, and
	// waitingRenewalDials those of them on which a renewal can depend.
	dialTimedOut        atomic.Pointer[time.Time]
	waitingDials        atomic.Int64
	waitingRenewalDials atomic.Int64

	// dialError is the error of the last attempt to connect, or nil. notSentReason is
	// the reason why the last call was not sent, or nil if it was sent.
	dialError     atomic.Pointer[error]
	notSentReason atomic.Pointer[kv.Error]
	// handshakeError is the result of the last handshake.
	handshakeError atomic.Pointer[error]

	// mu guards closed and comparison, and the replacement of conn.
	mu         sync.Mutex
	closed     bool
	comparison *comparison // the last one, or nil
	conn       atomic.Pointer[connection]
}

// These are the HTTP/2 flow-control window sizes, in bytes. Fixed sizes turn off gRPC's automatic
// window sizing, whose pings double the number of packets per call. connWindow equals the maximum
// of the automatic sizing.
const (
	streamWindow = 4 << 20
	connWindow   = 16 << 20
)

func (c *Client) newEndpoint(address string, cfg *Config, session *session) (*endpoint, error) {
	target, security, err := parseEndpoint(address, cfg.tls)
	if err != nil {
		return nil, err
	}
	e := &endpoint{client: c, address: address, target: target, session: session, author: authorHeaders(cfg.Author)}
	e.overtaken.Store(new(make(chan struct{})))
	_, secure := security.(tlsCredentials)
	e.http = e.newHTTPEndpoint(cfg, secure)
	check := clusterCheck{endpoint: e, want: cfg.ClusterID}
	if check.want != 0 {
		check.checkHTTP(e.http.client.Transport.(*http.Transport), cfg.Timeout)
	}
	e.dial = func() (*connection, error) {
		conn := &connection{session: session}
		var transport credentials.TransportCredentials = recordingTransport{TransportCredentials: security, endpoint: e, connection: conn}
		if check.want != 0 {
			transport = checkedTransport{TransportCredentials: transport}
		}
		opts := []grpc.DialOption{
			grpc.WithTransportCredentials(transport),
			grpc.WithPerRPCCredentials(e.author),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
				return conn.openSocket(ctx, e, cfg.socketTimeout)
			}),
			grpc.WithNoProxy(),
			grpc.WithDisableServiceConfig(),
			grpc.WithStaticStreamWindowSize(streamWindow),
			grpc.WithStaticConnWindowSize(connWindow),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff:           backoff.Config{BaseDelay: cfg.Backoff, Multiplier: 2, Jitter: 0.5, MaxDelay: cfg.MaxBackoff},
				MinConnectTimeout: cfg.handshakeTimeout,
			}),
			// These pings detect that the connection of a watch is lost. For other calls, the
			// method watchStalls detects a lost connection earlier.
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}),
		}
		if check.want != 0 {
			opts = append(opts, grpc.WithPerRPCCredentials(check))
		}
		if session != nil {
			opts = append(opts, grpc.WithPerRPCCredentials(session))
		}
		// Escape %, because gRPC parses the target as a URL, and an IPv6 address with a zone
		// contains this character.
		client, err := grpc.NewClient("passthrough:///"+strings.ReplaceAll(target, "%", "%25"), opts...)
		if err != nil {
			return nil, err
		}
		conn.ClientConn = client
		return conn, nil
	}
	conn, err := e.dial()
	if err != nil {
		return nil, fmt.Errorf("endpoint %s: %w", address, err)
	}
	e.conn.Store(conn)
	return e, nil
}

// parseEndpoint returns the target to dial and the credentials of the connection.
func parseEndpoint(address string, config func() *tls.Config) (target string, _ credentials.TransportCredentials, err error) {
	if strings.ContainsFunc(address, func(r rune) bool { return unicode.IsControl(r) || r == utf8.RuneError }) {
		return "", nil, kv.Errorf(kv.InvalidArgument,
			"endpoint %q contains an invalid character; use the form HOST:PORT, for example 127.0.0.1:2379", address)
	}
	scheme, rest, ok := strings.Cut(address, "://")
	if !ok {
		rest = address
		scheme = "http"
		if config() != nil {
			scheme = "https"
		}
	}
	rest = strings.TrimSuffix(rest, "/")
	switch scheme {
	case "unix":
		if rest == "" {
			return "", nil, kv.Errorf(kv.InvalidArgument, "endpoint %q contains no path; write it as unix:///path", address)
		}
		return "unix://" + rest, insecure.NewCredentials(), nil
	case "http", "https":
	default:
		return "", nil, kv.Errorf(kv.InvalidArgument, "endpoint %q has an unknown scheme; use host:port, http, https or unix", address)
	}
	if !isHostPort(rest) {
		return "", nil, kv.Errorf(kv.InvalidArgument, "endpoint %q does not have the form HOST:PORT, for example 127.0.0.1:2379", address)
	}
	if scheme == "http" {
		return rest, insecure.NewCredentials(), nil
	}
	load := func() credentials.TransportCredentials { return credentials.NewTLS(tlsFor(rest, config())) }
	return rest, tlsCredentials{TransportCredentials: load(), load: load}, nil
}

// isHostPort reports whether s has the form host:port, with a port from 1 to 65535 and without
// other parts of a URL.
func isHostPort(s string) bool {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return false
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil || number == 0 {
		return false
	}
	return !strings.ContainsAny(host, "/?#@\"\\ ")
}

// tlsFor returns a copy of cfg for a connection to hostPort. If cfg has no server name, the copy
// uses the host. cfg can be nil.
func tlsFor(hostPort string, cfg *tls.Config) *tls.Config {
	host, _, _ := net.SplitHostPort(hostPort)
	cfg = cmp.Or(cfg.Clone(), new(tls.Config))
	cfg.ServerName = cmp.Or(cfg.ServerName, host)
	return cfg
}

// tlsCredentials uses the current TLS configuration for each new connection.
type tlsCredentials struct {
	credentials.TransportCredentials // the first configuration
	load                             func() credentials.TransportCredentials
}

func (c tlsCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return c.load().ClientHandshake(ctx, authority, conn)
}

func (c tlsCredentials) Clone() credentials.TransportCredentials { return c }

// notSent returns the error for a call that could not be sent because the endpoint has no
// connection. It also saves that error in e.notSentReason.
func (e *endpoint) notSent(err error) error {
	why := strings.TrimPrefix(err.Error(), connectionLost)
	reason := classify(err)
	// Prefer a known TLS or dial error, because gRPC's own error is vague.
	if handshake := e.handshakeError.Load(); handshake != nil {
		reason = cmp.Or(classifyHandshake(*handshake), reason)
	}
	refused := e.dialError.Load()
	switch {
	case refused != nil:
		why = (*refused).Error()
		reason = classify(*refused)
		if op, ok := errors.AsType[*net.OpError](*refused); ok {
			why = op.Err.Error() // without the address, which is added below
		}
	case errors.Is(err, kv.ErrTimeout) && e.isInHandshake():
		why = "no handshake before the timeout"
		reason = ErrNoHandshake
	case e.conn.Load().isPostponed.Load():
		if before := e.notSentReason.Load(); before != nil {
			return before
		}
	case errors.Is(err, kv.ErrTimeout):
		if before := e.notSentReason.Load(); before != nil { // a more specific reason from an earlier try
			return before
		}
		why = "no connection before the timeout"
		reason = ErrUnreachable
	}
	failure := unavailable(nothingDone+e.label()+": "+why, errNotSent, reason)
	e.notSentReason.Store(failure)
	return failure
}

func (e *endpoint) isInHandshake() bool {
	a := e.conn.Load().runningAttempt()
	return e.isConnecting() && a != nil && a.hasSocket.Load()
}

// connect opens a network connection to e, and records the result in e.dialError. If the address of
// e came from the member list, connect first verifies that the expected member responds there.
func (e *endpoint) connect(ctx context.Context, timeout time.Duration) (conn net.Conn, err error) {
	if e.verify != nil {
		err = e.verify(ctx)
	}
	if err == nil {
		conn, err = e.dialTarget(ctx, timeout)
	}
	switch {
	case err == nil:
		e.dialError.Store(nil)
	case !errors.Is(err, context.Canceled):
		e.dialError.Store(&err)
	}
	return conn, err
}

func (e *endpoint) close() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return nil
	}
	e.closed = true
	e.http.client.CloseIdleConnections()
	return e.conn.Load().Close()
}

// reconnect replaces conn by a new connection; see [endpoint.replace].
func (e *endpoint) reconnect(conn *connection) {
	if fresh, err := e.dial(); err == nil { // the same options have worked for conn
		e.replace(conn, fresh)
	}
}

// replace closes conn, on which all calls then fail, and uses fresh. If conn was already replaced,
// it closes fresh instead.
func (e *endpoint) replace(conn, fresh *connection) {
	e.mu.Lock()
	defer e.mu.Unlock()
	unused := fresh
	if !e.closed && e.conn.CompareAndSwap(conn, fresh) {
		unused = conn
	}
	_ = unused.Close() // its calls end also after an error
}
