package server

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/netutil"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
)

// startingConns is the maximum number of client connections per listener while the member is
// starting. This limit ensures that the member has enough free file descriptors.
const startingConns = 256

// Starting is a temporary server. It responds to clients while a program opens its member, which
// can take long if the member waits for other members. The page /livez succeeds. All other requests
// fail, and the error says why the member is not ready. HTTP pages return status 503, and gRPC
// calls return the code Unavailable.
type Starting struct {
	reason    atomic.Pointer[string]
	http      *http.Server
	grpc      *grpc.Server
	listeners []*startingListener
	running   sync.WaitGroup
}

// NewStarting serves the listeners in cfg.Listeners. Call its method Stop before you pass cfg to New.
func NewStarting(cfg Config) *Starting {
	cfg = cfg.withDefaults()
	s := new(Starting)
	s.SetReason("the member is starting")
	s.grpc = grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
		return s.unavailable()
	}))
	alive := health.NewServer()
	alive.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
	alive.SetServingStatus(healthpb.Health_ServiceDesc.ServiceName, healthpb.HealthCheckResponse_SERVING)
	healthpb.RegisterHealthServer(s.grpc, alive)
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true) // gRPC without TLS
	s.http = &http.Server{
		Handler: s.pages(cfg.HTTP), Protocols: protocols, MaxHeaderBytes: headerBytes,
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

// Live returns nil, because the process runs.
func (s *Starting) Live(context.Context) error { return nil }

// Ready returns the reason why the member does not serve requests yet.
func (s *Starting) Ready(context.Context) error { return errors.New(*s.reason.Load()) }

func (s *Starting) text() string {
	return "the member does not serve requests yet: " + *s.reason.Load()
}

// unavailable returns the error for all gRPC calls while the member is starting. The error details
// contain the reason "STARTING", which makes Concord's clients retry the call.
func (s *Starting) unavailable() error {
	st := status.New(codes.Unavailable, s.text())
	detailed, err := st.WithDetails(&errdetails.ErrorInfo{
		Domain: "concord", Reason: "STARTING", Metadata: map[string]string{"message": s.text()},
	})
	if err != nil {
		return st.Err()
	}
	return detailed.Err()
}

func (s *Starting) pages(cfg HTTPConfig) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/version", getOnly(serveVersion))
	mux.HandleFunc("/livez", getOnly(func(w http.ResponseWriter, r *http.Request) { serveChecks(w, r, nil) }))
	ready := getOnly(func(w http.ResponseWriter, r *http.Request) {
		serveChecks(w, r, []check{{"started", func(context.Context) checkResult { return checkResult{reason: *s.reason.Load()} }}})
	})
	mux.HandleFunc("/readyz", ready)
	mux.HandleFunc("/readyz/", ready)
	mux.HandleFunc("/health", getOnly(func(w http.ResponseWriter, _ *http.Request) { writeHealth(w, s.text()) }))
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
			s.grpc.ServeHTTP(w, r)
			return
		}
		if origin := r.Header.Get("Origin"); slices.Contains(cfg.Origins, origin) || slices.Contains(cfg.Origins, "*") {
			allowOrigin(w.Header(), r.URL.Path, origin) // otherwise a browser does not reconnect an event stream
			w.Header().Set("Access-Control-Allow-Credentials", "true")
		}
		httpapi.WriteStreamError(w, r, kv.WithNextStep(kv.Errorf(kv.Unavailable, "%s", s.text()), "start the members that this member waits for, or try again later"))
	})
	return mux
}

// serve serves the listener l in the background. It does nothing if l has no method SetDeadline,
// because [Starting.Stop] uses a deadline to interrupt the listener's Accept call.
func (s *Starting) serve(l net.Listener, cfg *tls.Config) {
	if own, ok := l.(*listener); ok {
		l, cfg = own.Listener, own.tls
	}
	deadline, ok := l.(interface{ SetDeadline(t time.Time) error })
	if !ok {
		return
	}
	wrapped := &startingListener{l, deadline.SetDeadline}
	s.listeners = append(s.listeners, wrapped)
	l = netutil.LimitListener(wrapped, startingConns)
	if cfg != nil {
		l = tls.NewListener(l, cfg)
	}
	s.running.Go(func() { _ = s.http.Serve(l) }) // New reports the error of a failed listener
}

// Stop closes all connections, but not the listeners.
func (s *Starting) Stop() {
	_ = s.http.Close() // New reports the error of a failed listener
	s.running.Wait()
	s.grpc.Stop()
	for _, l := range s.listeners {
		_ = l.setDeadline(time.Time{})
	}
}

// startingListener is a listener that remains usable after Close.
type startingListener struct {
	net.Listener
	setDeadline func(time.Time) error
}

// Close interrupts Accept.
func (l *startingListener) Close() error { return l.setDeadline(time.Unix(1, 0)) }
