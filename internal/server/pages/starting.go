package pages

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/net/netutil"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/concord-kv/concord/internal/api/etcdapi/gateway"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/server/conn"
	"github.com/concord-kv/concord/kv"
)

// startingConns is the maximum number of client connections per listener while the member is
// starting. This limit ensures that the member has enough free file descriptors.
const startingConns = 256

// startingMessage is the maximum size of a gRPC message after decompression. A starting member
// reads only health checks, and counts no memory.
const startingMessage = 1 << 10

// startingDrain is the timeout for each of the two waits in [Starting.Stop]: first for new
// connections to become ready, and then for the requests in progress to finish.
const startingDrain = time.Second

// startingDelay is how long a starting member waits before it rejects a write from etcd's Go
// client. That client gives up after 100 attempts. With 50 ms each, the attempts last for 5 s,
// which is etcdctl's timeout. A longer delay would slow down clients that could use another
// endpoint.
const startingDelay = 50 * time.Millisecond

// StartingConfig configures [Starting]. Its fields are copied from server.Config, after the
// defaults were filled in.
type StartingConfig struct {
	Listeners []net.Listener
	TLS       *tls.Config
	Handshake time.Duration
	Origins   []string
	Console   bool
	Logger    *slog.Logger
	// RequestTimeout is how long a request to the JSON gateway is held.
	RequestTimeout time.Duration
}

// Starting is a temporary server that responds to clients while the member is still starting. Only
// requests for /livez, /version and the files of the console succeed.
type Starting struct {
	reason    atomic.Pointer[string]
	http      *http.Server
	grpc      *grpc.Server
	listeners []startingListener
	running   sync.WaitGroup
	opening   sync.Map // the connections that have neither ended nor completed the HTTP/2 handshake

	// held is a semaphore for the waiting requests of the gateway. It leaves half of the
	// connections to health checks.
	held     chan struct{}
	holdTime time.Duration
	stopped  context.Context
	stop     context.CancelFunc
}

// NewStarting starts a temporary server on cfg.Listeners, which answers clients while the member is
// still starting.
func NewStarting(cfg StartingConfig) *Starting {
	s := &Starting{held: make(chan struct{}, startingConns/2), holdTime: cfg.RequestTimeout}
	s.stopped, s.stop = context.WithCancel(context.Background())
	s.SetReason("the member is starting")
	s.grpc = grpc.NewServer(grpc.UnknownServiceHandler(s.refuseCall), grpc.MaxRecvMsgSize(startingMessage))
	alive := health.NewServer()
	alive.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
	alive.SetServingStatus(healthpb.Health_ServiceDesc.ServiceName, healthpb.HealthCheckResponse_SERVING)
	healthpb.RegisterHealthServer(s.grpc, alive)
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true) // gRPC without TLS
	s.http = &http.Server{
		Handler: oneRequest(s.pages(cfg.Origins, cfg.Console)), Protocols: protocols, MaxHeaderBytes: conn.HeaderBytes, ConnState: s.track,
		ReadHeaderTimeout: cfg.Handshake, ReadTimeout: cfg.Handshake, IdleTimeout: cfg.Handshake,
		ErrorLog: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelDebug),
	}
	for _, l := range cfg.Listeners {
		s.serve(l, cfg.TLS)
	}
	return s
}

// SetReason sets the reason that clients receive, for example "waiting for n2".
func (s *Starting) SetReason(reason string) { s.reason.Store(&reason) }

// Reason returns the reason that clients receive.
func (s *Starting) Reason() string { return *s.reason.Load() }

func (s *Starting) text() string {
	return wire.StartingPrefix + *s.reason.Load()
}

// refuseCall rejects gRPC calls while the member starts. It picks a status that makes etcd's
// clients retry, even for writes.
//
// etcd simply accepts no connections while it starts. Concord has to accept them, to answer health
// checks.
func (s *Starting) refuseCall(_ any, stream grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(stream)
	if !wire.NeedsRepeatStatus(stream.Context(), method) {
		return wire.StartingStatus(s.text())
	}
	select {
	case <-stream.Context().Done():
	case <-time.After(startingDelay):
	}
	return wire.RepeatStatus()
}

func isGatewayPath(path string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(path, prefix) }
	return hasPrefix(gateway.Prefix) || slices.ContainsFunc(oldGatewayPrefixes, hasPrefix)
}

// refuseGateway holds a request, and then rejects it in the format of etcd's gateway. A starting
// etcd does not respond, and clients such as Patroni change the member only after a timeout.
func (s *Starting) refuseGateway(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Grpc-Metadata-"+rpctypes.MetadataRequireLeaderKey) != rpctypes.MetadataHasLeader {
		s.hold(r)
	}
	httpapi.WriteJSON(w, http.StatusServiceUnavailable, map[string]any{"code": int(codes.Unavailable), "message": s.text()})
}

// hold waits for the end of the start, unless too many requests wait already.
func (s *Starting) hold(r *http.Request) {
	select {
	case s.held <- struct{}{}:
		defer func() { <-s.held }()
	default:
		return
	}
	select {
	case <-s.stopped.Done():
	case <-r.Context().Done():
	case <-time.After(s.holdTime):
	}
}

func (s *Starting) pages(origins []string, withConsole bool) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/version", getOnly(serveVersion))
	mux.HandleFunc("/livez", getOnly(func(w http.ResponseWriter, r *http.Request) { serveChecks(w, r, nil) }))
	ready := getOnly(func(w http.ResponseWriter, r *http.Request) {
		serveChecks(w, r, []check{{"started", func(context.Context) checkResult { return checkResult{reason: *s.reason.Load()} }}})
	})
	mux.HandleFunc("/readyz", ready)
	mux.HandleFunc("/readyz/", ready)
	mux.HandleFunc("/health", getOnly(func(w http.ResponseWriter, _ *http.Request) { writeHealth(w, s.text()) }))
	refuse := func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
			s.grpc.ServeHTTP(w, r)
			return
		}
		if origin := r.Header.Get("Origin"); slices.Contains(origins, origin) || slices.Contains(origins, "*") {
			allowOrigin(w.Header(), r.URL.Path, origin) // otherwise a browser does not reconnect an event stream
			w.Header().Set("Access-Control-Allow-Credentials", "true")
		}
		if isGatewayPath(r.URL.Path) {
			s.refuseGateway(w, r)
			return
		}
		httpapi.WriteStreamError(w, r, kv.WithNextStep(kv.Errorf(kv.Unavailable, "%s", s.text()),
			"start the members that this member waits for, or try again later"))
	}
	mux.HandleFunc("/", refuse)
	if withConsole {
		addConsole(func(pattern string, h http.HandlerFunc) { mux.Handle(pattern, h) }, refuse)
	}
	return mux
}

// serve serves the listener l in the background. It does nothing if l has no method SetDeadline,
// because [Starting.Stop] uses a deadline to interrupt the listener's Accept call.
func (s *Starting) serve(l net.Listener, cfg *tls.Config) {
	l, cfg = conn.Unwrap(l, cfg)
	deadline, ok := l.(interface{ SetDeadline(t time.Time) error })
	if !ok {
		return
	}
	kept := keepOpen{l, deadline.SetDeadline}
	l = netutil.LimitListener(kept, startingConns)
	if cfg != nil {
		l = tls.NewListener(l, cfg)
	}
	s.listeners = append(s.listeners, startingListener{l, kept})
	// Ignore the error. If the listener has failed, the regular server reports this when it takes
	// over the listener.
	s.running.Go(func() { _ = s.http.Serve(l) })
}

// oneRequest closes each HTTP/1 connection after its first response. Closing an idle connection
// later could lose a request that the client is just sending, because HTTP/1 cannot warn the client
// first.
func oneRequest(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 1 {
			w.Header().Set("Connection", "close")
		}
		h.ServeHTTP(w, r)
	})
}

func (s *Starting) track(c net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		s.opening.Store(c, nil)
	case http.StateIdle, http.StateClosed:
		s.opening.Delete(c)
	}
}

func (s *Starting) hasOpening() bool {
	for range s.opening.Range {
		return true
	}
	return false
}

// Stop closes all connections, but not the listeners. It first answers the pending requests, so
// that clients learn that their writes were not executed.
func (s *Starting) Stop() {
	s.stop()
	for _, l := range s.listeners {
		_ = l.Close() // if the listener has failed, the regular server reports this later
	}
	s.running.Wait()
	// First wait until newly opened connections are ready. Otherwise Shutdown would drop the first
	// request of an HTTP/1 connection, and would send no GOAWAY frame on an HTTP/2 connection that
	// is still in its handshake.
	for end := time.Now().Add(startingDrain); s.hasOpening() && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(context.Background(), startingDrain)
	defer cancel()
	if s.http.Shutdown(ctx) != nil {
		_ = s.http.Close() // the drain time has passed
	}
	s.grpc.Stop()
	for _, l := range s.listeners {
		_ = l.kept.setDeadline(time.Time{})
	}
}

// startingListener is the listener of the temporary server that runs while the member starts. It
// adds TLS and a connection limit. The underlying listener stays open afterwards, so that the
// regular server can use it.
type startingListener struct {
	net.Listener
	kept keepOpen
}

// keepOpen wraps a listener. Closing the wrapper leaves the listener open, so that another server
// can use it once the member has started.
type keepOpen struct {
	net.Listener
	setDeadline func(time.Time) error
}

// Accept returns a permanent error after Close, so that net/http does not call it again.
func (l keepOpen) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, net.ErrClosed
	}
	return c, err
}

// Close interrupts Accept.
func (l keepOpen) Close() error { return l.setDeadline(time.Unix(1, 0)) }
