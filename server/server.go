// Package server serves a member to clients. One port serves etcd's gRPC API,
// etcd's JSON gateway, Concord's HTTP API, and pages for health and metrics.
// The server detects the protocol by the first bytes of a connection.
//
// Create a [Server] with [New] and call [Server.Run] once. Here, node is the result of
// concord.Open:
//
//	s, err := server.New(node, node, server.Config{Addrs: []string{"127.0.0.1:2379"}})
//	if err != nil {
//		return err
//	}
//	return s.Run(ctx)
//
// # The default HTTP mux
//
// Serve the pages of your program with your own [http.ServeMux]. This package adds no route to
// [http.DefaultServeMux], but two of its dependencies do when they are imported, and these routes
// need no token:
//
//   - Prometheus' client imports package expvar. Its page /debug/vars shows the command line and
//     memory statistics to every caller.
//   - gRPC adds /debug/requests and /debug/events, which respond to callers on the same machine.
//     The build tag grpcnotrace removes them.
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/etcdapi/gateway"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/httpapi/adminapi"
	"github.com/concord-kv/concord/internal/api/httpapi/authapi"
	"github.com/concord-kv/concord/internal/api/oidc"
	"github.com/concord-kv/concord/internal/diagnosis/workloads"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/server/conn"
	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/internal/server/pages"
	"github.com/concord-kv/concord/internal/server/router"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/internal/telemetry/metrics"
	"github.com/concord-kv/concord/kv"
)

// Server serves one member. Create it with New and call Run once.
type Server struct {
	// Set by New, then read only.
	cfg       Config
	listeners []net.Listener
	member    pages.Member
	ready     *pages.Readiness
	split     *conn.Splitter
	limits    *limits.Limits
	gate      *gate.Gate
	oidc      *oidc.Service // nil if the member has no external identities
	metrics   *metrics.Metrics
	samples   *pages.LoadRecorder
	grpc      *grpc.Server
	services  map[string]grpc.ServiceInfo
	// gatewayGRPC serves the one connection that all clients of the gateway share, so it has no
	// limits per connection.
	gatewayGRPC *grpc.Server
	health      *pages.HealthService
	gateway     *gateway.Gateway // nil if disabled
	router      *router.Router
	http        *http.Server

	// Owned by the examination of the member's doctor.
	fitness certs.Fitness
	growth  workloads.Growth
}

// New returns a Server that listens on all addresses in cfg. To close a Server without serving,
// call Run with a canceled context.
//
// Usually, the arguments store and cluster are the same [github.com/concord-kv/concord.Node]. Call
// New after the method Ready of the Node has returned, and stop the Server before you close the
// Node.
//
// You can also pass a wrapper of a Node, for example to count calls. The wrapper needs only the
// methods of [kv.Store] and [kv.Cluster], see [kv.CapabilitiesOf]. Users, permissions and the
// limits of tokens always apply. Some wrappers make functions unavailable. New logs these
// functions, and the server refuses them:
//
//   - A wrapper that embeds the Node, or that is passed only as store, keeps all functions.
//   - If the wrapper changes keys or values, for example with a prefix, the server refuses history,
//     audit, undo, quotas and schemas, because they would bypass the wrapper.
//   - If cluster has only some methods of the Node, the server refuses the functions of the other
//     methods.
//
// To detect changed keys and values, New reads one random key through a wrapped store, so the
// wrapper must pass the context on. This read cannot detect a wrapper that changes or hides only
// certain keys. Pass such a wrapper for both arguments, and give it a method Capabilities that sets
// Owner to the wrapper, and History, Quotas, Schemas and CallbackWatcher to nil. Permissions,
// backups, DNS and health checks always use the keys as they are stored, including a prefix that
// the wrapper has added.
func New(store kv.Store, cluster kv.Cluster, cfg Config) (_ *Server, err error) {
	cfg = cfg.withDefaults()
	defer logqueue.Flush(cfg.Logger) // the program may exit after an error
	m := findMember(store, cluster, cfg.Logger)
	s := &Server{cfg: cfg, member: m, ready: pages.NewReadiness(m), listeners: append([]net.Listener(nil), cfg.Listeners...)}
	defer func() {
		if err != nil {
			err = errors.Join(err, conn.CloseAll(s.listeners))
		}
	}()
	for _, addr := range cfg.Addrs {
		l, err := conn.Listen(addr)
		if err != nil {
			return nil, fmt.Errorf("listen on %s for clients: %w", addr, err)
		}
		s.listeners = append(s.listeners, l)
	}
	if len(s.listeners) == 0 {
		return nil, kv.Errorf(kv.InvalidArgument, "server: no listen address; set Config.Addrs or Config.Listeners")
	}
	tokens, err := cfg.Auth.tokens()
	if err != nil {
		return nil, err
	}
	if cfg.Auth.Required && m.Caps.Auth == nil {
		return nil, kv.Errorf(kv.InvalidArgument, "server: AuthConfig.Required is set, but the member does not support authentication")
	}
	if cfg.Auth.Required {
		s.ready.RequireAuth(m.Caps.Auth)
	}
	s.limits = limits.New(limits.Options{
		Clients: limits.Config(cfg.Clients), Connections: cfg.Connections, Logger: cfg.Logger, Stats: m.Caps.Stats, Cluster: cluster,
		TokenLimits: m.Caps.TokenLimits, Doctor: m.Wiring.Doctor,
	})
	s.split = conn.NewSplitter(conn.Config{
		TLS: cfg.TLS, Handshake: cfg.Handshake, Limits: s.limits, Logger: cfg.Logger,
		Internals: grpcwire.NewInternals(grpc.Version, cfg.Logger),
	}, s.listeners[0].Addr())
	s.oidc = newOIDC(m, cfg)
	s.gate = gate.New(store, gate.Config{
		Cluster: cluster, Capabilities: m.Caps, Limits: cfg.Limits, Quota: cfg.Etcd.Quota,
		Tokens: tokens, AuthRequired: cfg.Auth.Required, CallerLimits: s.limits, OIDC: s.oidc,
	})
	s.metrics = s.newMetrics()
	s.limits.User, s.limits.LimitQueues, s.limits.Report = s.gate.User, s.limitQueues, s.metrics.Events().Observer().Limit
	if m.Caps.ReportLimit != nil {
		s.limits.Report = m.Caps.ReportLimit // the member forwards each event to the metrics; see Run
	}
	s.setUpGRPC()
	defer func() {
		if err != nil {
			s.stopGRPC() // ends the stream workers
		}
	}()
	if open := etcdapi.MethodsWithoutRight(s.grpc.GetServiceInfo()); len(open) > 0 {
		return nil, kv.Errorf(kv.Internal, "server: no access right is defined for the gRPC methods %v", open)
	}
	if !cfg.HTTP.NoGateway {
		if s.gateway, err = gateway.New(s.gate, s.receiveBytes(), grpcwire.MaxElements(cfg.Limits.Ops), s.limits, cfg.Logger); err != nil {
			return nil, err
		}
	}
	s.http = s.newHTTPServer()
	s.attach()
	return s, nil
}

func findMember(store kv.Store, cluster kv.Cluster, log *slog.Logger) pages.Member {
	found := wiring.Find(store, cluster)
	if len(found.Hidden) > 0 {
		log.Warn("the server refuses some functions, because a wrapper of the member hides them or changes keys or values",
			"functions", found.Hidden)
	}
	return pages.Member{Store: store, Cluster: cluster, Caps: found.Capabilities, Wiring: found}
}

// newOIDC returns the service for logins with OpenID Connect. It returns nil if m does not provide
// the management of users and tokens, for example because the embedding program has wrapped the
// member in its own type.
func newOIDC(m pages.Member, cfg Config) *oidc.Service {
	if m.Wiring.Access == nil || m.Caps.Auth == nil || m.Caps.AccessTokens == nil {
		return nil
	}
	return oidc.New(m.Wiring.Access, cfg.Auth.IssuerSecretsDir, cfg.Logger)
}

func (s *Server) auditLogLevel(ctx context.Context, level string) {
	if s.member.Wiring.Access != nil {
		s.member.Wiring.Access.Audit(ctx, "log-level change", s.member.Cluster.Status().Member.String(), level)
	}
}

func (s *Server) newHTTPServer() *http.Server {
	cfg := s.cfg.HTTP
	s.router = router.New(s.gate, s.limits, s.metrics)
	s.router.Readers = s.member.Wiring.Readers
	s.samples = pages.NewLoadRecorder(pages.LoadSource{Status: s.member.Cluster.Status, Member: s.member.Caps.Stats, Server: s.serverStats})
	more := adminapi.LogRoutes(s.cfg.LogLevel, s.cfg.Logger, s.auditLogLevel)
	more = append(more, adminapi.SamplesRoute(s.samples.Recent), s.loginPageRoute(), adminapi.DiagnosisRoute(s.member.Wiring.Doctor))
	more = append(more, adminapi.AccessRoutes(s.member.Wiring)...)
	more = append(more, adminapi.ReaderRoutes(s.member.Wiring.Readers)...)
	s.router.AddAPI(s.member.Store, append(more, s.joinRoutes()...)...)
	pages.AddIndex(s.router, cfg.Console)
	pages.AddHealth(s.router, s.ready)
	if !cfg.NoMetrics {
		pages.AddMetrics(s.router, s.metrics)
	}
	if cfg.Profiles {
		pages.AddProfiles(s.router)
	}
	if s.gateway != nil {
		s.gateway.Failed = s.router.Failed
		s.router.RequireMethodRights(gateway.Prefix, s.gateway)
	}
	filter := pages.FilterConfig{
		Origins: cfg.Origins, Hosts: cfg.Hosts, Names: cfg.Names, IsEventPath: s.router.IsEventPath,
		AuthEnabled: s.authEnabled, Failed: s.router.Failed,
	}
	handler := pages.NewFilter(filter, s.router.LimitRate(s.limits.DelayLargeBodies(s.router, gateway.IsStream)))
	handler = s.guardHTTP(conn.RefuseGRPC(handler))
	if s.cfg.Tracing != nil {
		handler = s.cfg.Tracing.Handler(handler)
	}
	return &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: s.cfg.Handshake,
		ReadTimeout:       30 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    conn.HeaderBytes,
		ConnContext:       conn.HTTPContext,
		ConnState:         conn.TrackHTTP,
		ErrorLog:          slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
	}
}

func (s *Server) loginPageRoute() httpapi.Route {
	if !s.cfg.HTTP.Console {
		return authapi.LoginPageRoute("", kv.Capabilities{}, nil)
	}
	return authapi.LoginPageRoute(s.cfg.HTTP.ConsoleName, s.member.Caps, s.oidc)
}

func (s *Server) peerScheme() string {
	if s.member.Caps.PeerScheme == nil {
		return "http"
	}
	return s.member.Caps.PeerScheme()
}

func (s *Server) scheme() string {
	if s.cfg.TLS != nil {
		return "https"
	}
	return "http"
}

func (s *Server) authEnabled() bool {
	auth := s.member.Caps.Auth
	return auth != nil && (s.cfg.Auth.Required || auth.Auth().Enabled)
}

// Live returns an error if the page /livez reports a failed check.
func (s *Server) Live(ctx context.Context) error { return s.ready.Live(ctx) }

// Ready returns an error if the page /readyz reports a failed check.
func (s *Server) Ready(ctx context.Context) error { return s.ready.Ready(ctx) }

// Addrs returns the listening addresses, beginning with those of Config.Listeners.
func (s *Server) Addrs() []net.Addr {
	addrs := make([]net.Addr, len(s.listeners))
	for i, l := range s.listeners {
		addrs[i] = l.Addr()
	}
	return addrs
}

// Dismiss prepares a planned stop; call it before the context of [Server.Run] ends. If more than
// 100 connections have watches, it ends these watches gradually, within Config.Dismissal, so that
// their clients do not all arrive at the other members together. The server continues to serve all
// calls.
func (s *Server) Dismiss(ctx context.Context) { s.gate.Dismiss(ctx, s.cfg.Dismissal, s.cfg.Logger) }

// Run serves until ctx ends. Then it ends all streams, waits up to Config.Drain for running calls,
// closes all connections and returns nil. It returns an error if a listener fails.
func (s *Server) Run(ctx context.Context) error {
	defer logqueue.Flush(s.cfg.Logger)
	if s.member.Caps.Observe != nil && !s.cfg.HTTP.NoMetrics {
		defer s.member.Caps.Observe(s.metrics.Events().Observer(), s.metrics.Events().CountCall)()
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, l := range s.listeners {
		group.Go(func() error { return s.split.Accept(ctx, l) })
	}
	serve := func(g *grpc.Server, l net.Listener) func() error {
		return func() error {
			// Serve may start after Stop if ctx ends early.
			if err := g.Serve(l); !errors.Is(err, grpc.ErrServerStopped) {
				return err
			}
			return nil
		}
	}
	group.Go(func() error {
		s.limits.Run(ctx)
		return nil
	})
	group.Go(func() error {
		s.samples.Run(ctx)
		return nil
	})
	if s.oidc != nil {
		group.Go(func() error {
			s.oidc.Run(ctx)
			return nil
		})
	}
	group.Go(serve(s.grpc, s.split.GRPC()))
	if s.gateway != nil {
		group.Go(serve(s.gatewayGRPC, s.gateway.Listener()))
	}
	group.Go(func() error {
		if err := s.http.Serve(s.split.HTTP()); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	group.Go(func() error {
		s.health.Run(ctx)
		s.shutdown()
		return nil
	})
	err := group.Wait()
	s.split.Wait()
	s.limits.Wait()
	return err
}

func (s *Server) shutdown() {
	if err := conn.CloseAll(s.listeners); err != nil {
		s.cfg.Logger.Warn("cannot close a listener", "err", err)
	}
	s.gate.Close()
	s.router.Close()
	if s.gateway != nil {
		s.gateway.StopReading()
	}
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		var stopping sync.WaitGroup
		stopping.Go(s.grpc.GracefulStop)
		stopping.Go(s.gatewayGRPC.GracefulStop)
		stopping.Wait()
	}()
	ctx, cancel := context.WithTimeout(context.Background(), s.cfg.Drain)
	defer cancel()
	if s.http.Shutdown(ctx) != nil {
		_ = s.http.Close() // the drain time has passed
	}
	if s.gateway != nil {
		s.gateway.Close(ctx)
	}
	select {
	case <-drained:
	case <-ctx.Done():
		s.stopGRPC()
		<-drained
	}
}
