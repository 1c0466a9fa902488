// Package server serves a member to clients. One port serves etcd's gRPC API,
// etcd's JSON gateway, Concord's HTTP API, and pages for health and metrics.
// The server detects the protocol by the first bytes of a connection.
//
// Create a [Server] with [New] and call [Server.Run] once.
package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	reflectionv1alpha "google.golang.org/grpc/reflection/grpc_reflection_v1alpha"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/httpapi/adminapi"
	"github.com/concord-kv/concord/internal/telemetry/metrics"
	"github.com/concord-kv/concord/kv"
)

// Config configures a Server. Addrs or Listeners are required; other zero
// fields mean their defaults.
type Config struct {
	// Addrs lists the addresses to listen on: host:port, unix:PATH or
	// unix://PATH. Port 0 selects a free port; see [Server.Addrs].
	Addrs []string
	// Listeners are used in addition to Addrs. The Server closes them.
	Listeners []net.Listener
	// TLS is the configuration for all addresses except those of [Listen]; nil
	// means no TLS. The Server sets NextProtos.
	TLS *tls.Config
	// Logger is the logger; default: no log output.
	Logger *slog.Logger
	// LogLevel is the log level of Logger. If LogLevel is not nil, clients can access it. To read
	// the level, a client needs the right to read telemetry. To change the level, it needs the
	// right to manage the cluster.
	LogLevel *slog.LevelVar

	// Limits limits the size of requests. etcd's defaults are 128 operations and 1.5 MiB.
	Limits kv.Limits
	// Connections is the maximum number of connections; default 20,000.
	// Additional connections are closed immediately.
	Connections int
	// Streams is the maximum number of concurrent calls and streams per connection; default 16,384.
	Streams uint32
	// Handshake is the timeout for the TLS handshake and the first bytes of a
	// connection, and for the header of each request; default 5 s.
	Handshake time.Duration
	// Drain is the maximum time for which calls may continue after the server begins to stop; default 5 s.
	Drain time.Duration

	// Etcd contains settings that etcd also has.
	Etcd EtcdConfig
	// Tracing traces calls; default: none.
	Tracing Tracing
	// Clients limits the resources of each caller and of all callers together.
	Clients ClientLimits
	// Auth configures authentication.
	Auth AuthConfig
	// HTTP configures the HTTP pages and the JSON gateway. KeepAlive configures
	// the pings on gRPC connections.
	HTTP      HTTPConfig
	KeepAlive KeepAliveConfig
}

// EtcdConfig contains settings that etcd also has.
type EtcdConfig struct {
	// MinLeaseTTL is the minimum TTL of leases of etcd clients; shorter TTLs
	// are raised to it. Default 2 s, as in etcd.
	MinLeaseTTL time.Duration
	// WatchProgress is the interval of watch progress notifications; default 10 min, as in etcd.
	WatchProgress time.Duration
	// Quota is the maximum size of keys, values and history in bytes. Writes
	// above it raise the alarm NOSPACE. Default: no quota.
	Quota int64
}

// Tracing records traces of calls.
type Tracing interface {
	// Registrar returns a registrar that registers services with s, and traces the
	// calls to these services.
	Registrar(s grpc.ServiceRegistrar) grpc.ServiceRegistrar
	// Handler returns a handler that traces the requests to next.
	Handler(next http.Handler) http.Handler
}

// KeepAliveConfig configures the keep-alive of gRPC connections.
type KeepAliveConfig struct {
	// MinTime is the minimum time between two pings of a client; default 5 s, as in etcd. If a
	// client sends pings more often, the server closes the connection.
	MinTime time.Duration
	// Interval is the time without activity after which the server sends a ping; default 2 h, as in
	// etcd. Independently of pings, TCP keep-alive probes detect a lost client within 80 s.
	Interval time.Duration
	// Timeout is how long the server waits for the response to a ping; default 20 s, as in etcd.
	Timeout time.Duration
	// OnlyWithCalls makes the server reject keep-alive pings on connections without a running call,
	// as etcd does.
	OnlyWithCalls bool
}

func (c Config) withDefaults() Config {
	c.Limits = c.Limits.WithDefaults()
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Connections == 0 {
		c.Connections = 20_000
	}
	c.Clients = c.Clients.withDefaults(c.Connections)
	if c.Streams == 0 {
		c.Streams = 1 << 14
	}
	if c.Handshake == 0 {
		c.Handshake = 5 * time.Second
	}
	if c.Drain == 0 {
		c.Drain = 5 * time.Second
	}
	c.KeepAlive = KeepAliveConfig{
		MinTime:       cmp.Or(c.KeepAlive.MinTime, 5*time.Second),
		Interval:      cmp.Or(c.KeepAlive.Interval, 2*time.Hour),
		Timeout:       cmp.Or(c.KeepAlive.Timeout, 20*time.Second),
		OnlyWithCalls: c.KeepAlive.OnlyWithCalls,
	}
	c.TLS = withProtocols(c.TLS, Everything)
	return c
}

// Server serves one member. Create it with New and call Run once.
type Server struct {
	// Set by New, then read only.
	cfg       Config
	listeners []net.Listener
	split     *splitter
	limits    *limits
	gate      *gate.Gate
	api       *etcdapi.API
	grpc      *grpc.Server
	http      *http.Server
	health    *healthService
	gateway   *gateway // nil if disabled
	metrics   *metrics.Metrics
	pages     *routes
	member    member
	ready     *readiness
}

// member is the API of the cluster member that this server serves.
type member struct {
	store   kv.Store
	cluster kv.Cluster
	caps    kv.Capabilities
}

// New returns a Server that listens on all addresses in cfg. To close a Server without serving,
// call Run with a canceled context.
//
// Usually, the arguments store and cluster are the same [github.com/concord-kv/concord.Node]. You
// can also pass a wrapper of a Node. The wrapper needs only the methods of [kv.Store] and
// [kv.Cluster], see [kv.CapabilitiesOf]. Even with such a wrapper, the member rejects clients
// without credentials if authentication is on.
func New(store kv.Store, cluster kv.Cluster, cfg Config) (_ *Server, err error) {
	cfg = cfg.withDefaults()
	m := member{store, cluster, kv.CapabilitiesOf(store, cluster)}
	s := &Server{cfg: cfg, member: m, ready: newReadiness(m), listeners: append([]net.Listener(nil), cfg.Listeners...)}
	defer func() {
		if err != nil {
			err = errors.Join(err, closeListeners(s.listeners))
		}
	}()
	for _, addr := range cfg.Addrs {
		l, err := listen(addr)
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
	if cfg.Auth.Required && m.caps.Auth == nil {
		return nil, kv.Errorf(kv.InvalidArgument, "server: AuthConfig.Required is set, but the member does not support authentication")
	}
	if cfg.Auth.Required {
		s.ready.requireAuth(m.caps.Auth)
	}
	s.limits = newLimits(cfg)
	s.split = newSplitter(cfg, s.listeners[0].Addr(), s.limits)
	s.gate = gate.New(store, gate.Config{
		Cluster: cluster, Capabilities: m.caps, Limits: cfg.Limits, InFlightBytes: cfg.Clients.InFlightBytes, Quota: cfg.Etcd.Quota,
		Tokens: tokens, AuthRequired: cfg.Auth.Required, CallerLimits: s.limits,
	})
	s.api = etcdapi.New(s.gate, etcdapi.Options{
		MinLeaseTTL: cfg.Etcd.MinLeaseTTL, Progress: cfg.Etcd.WatchProgress, ClientScheme: s.scheme(), PeerScheme: m.peerScheme(),
		AcceptsBatches: s.limits.acceptsBatches, Logger: cfg.Logger,
	})
	s.limits.user, s.limits.open = s.gate.User, s.split.open
	if m.caps.Stats != nil {
		s.limits.results = newMemoryPool(m.caps.Stats.Figures().Memory.Limit / resultShare)
	}
	s.metrics = s.newMetrics()
	s.limits.reportLimit = s.metrics.Events().Observer().Limit
	if m.caps.ReportLimit != nil {
		s.limits.reportLimit = m.caps.ReportLimit // by which the metrics hear of it, see Run
	}
	s.grpc = s.newGRPC()
	if open := etcdapi.MethodsWithoutRight(s.grpc.GetServiceInfo()); len(open) > 0 {
		return nil, kv.Errorf(kv.Internal, "server: no access right is defined for the gRPC methods %v", open)
	}
	if !cfg.HTTP.NoGateway {
		if s.gateway, err = newGateway(s.receiveBytes(), s.cfg.Limits.Ops, s.limits.incomplete); err != nil {
			return nil, err
		}
	}
	s.http = s.newHTTPServer()
	if m.caps.ServerStats != nil {
		m.caps.ServerStats.TellServed(s.serverStats)
	}
	return s, nil
}

func (s *Server) newHTTPServer() *http.Server {
	pages := newHTTP(s.gate, s.member, s.ready, s.metrics)
	s.pages = pages
	pages.incomplete = s.limits.incomplete
	pages.streams.Admit = func(r *httpapi.Request) (func(), error) {
		return s.limits.openEvents(r.Context(), httpClient(r.Request))
	}
	if !s.cfg.HTTP.NoMetrics {
		pages.public("/metrics", getOnly(s.metrics.ServeHTTP))
		pages.requireRight("/debug/vars", kv.ReadTelemetry, getOnly(serveVars))
	}
	addREST(pages, s.member, s.cfg.Limits, adminapi.LogRoutes(s.cfg.LogLevel, s.cfg.Logger)...)
	if s.cfg.HTTP.Profiles {
		addProfiles(pages)
	}
	if s.gateway != nil {
		pages.requireMethodRights(gatewayPrefix, s.gateway)
	}
	guarded := func() bool {
		auth := s.member.caps.Auth
		return auth != nil && (s.cfg.Auth.Required || auth.Auth().Enabled)
	}
	return &http.Server{
		Handler:           s.tracedPages(healthOnlyFilter{newRequestFilter(s.cfg.HTTP, guarded, pages.eventPaths, s.limits.limitPages(s.limits.limitBodies(pages)))}),
		ReadHeaderTimeout: s.cfg.Handshake,
		ReadTimeout:       30 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    headerBytes,
		ConnState:         trackHTTP,
		ErrorLog:          slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return contextWithServing(contextWithTLS(ctx, c), c)
		},
	}
}

func (m member) peerScheme() string {
	if m.caps.PeerScheme == nil {
		return "http"
	}
	return m.caps.PeerScheme()
}

func (s *Server) scheme() string {
	if s.cfg.TLS != nil {
		return "https"
	}
	return "http"
}

const (
	// headerBytes is the maximum size of the request headers. Tokens are the largest headers.
	headerBytes = 64 << 10
	// messageSlack is the number of bytes by which gRPC's message size limit exceeds the request
	// size limit, as in etcd. A request whose size is between these limits reaches the API, which
	// rejects it with "request is too large".
	messageSlack = 512 << 10
	// streamWindow and connWindow are the sizes of the HTTP/2 flow control windows. gRPC still
	// enlarges the window of a stream for a large message. The server does not use gRPC's dynamic
	// window sizes, because gRPC would then send a ping for nearly every request. That would cost
	// two additional packets per call.
	streamWindow = 256 << 10
	connWindow   = 16 << 20
)

// receiveBytes returns the maximum size of a gRPC message that the server accepts from a client.
func (s *Server) receiveBytes() int64 {
	return min(s.cfg.Limits.RequestBytes+messageSlack, math.MaxInt32)
}

func (s *Server) newGRPC() *grpc.Server {
	codec := newBoundedCodec(s.cfg.Limits.Ops)
	codec.CodecV2 = &largeCodec{CodecV2: codec.CodecV2}
	codec.releaseFunc = s.api.ReleaseFunc
	g := grpc.NewServer(
		grpc.Creds(splitCredentials{}),
		grpc.ForceServerCodecV2(codec),
		grpc.StaticStreamWindowSize(streamWindow),
		grpc.StaticConnWindowSize(connWindow),
		grpc.WaitForHandlers(true),
		grpc.MaxRecvMsgSize(int(s.receiveBytes())),
		grpc.MaxSendMsgSize(math.MaxInt32),
		grpc.MaxConcurrentStreams(s.cfg.Streams),
		grpc.MaxHeaderListSize(headerBytes),
		grpc.ConnectionTimeout(s.cfg.Handshake),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime: s.cfg.KeepAlive.MinTime, PermitWithoutStream: !s.cfg.KeepAlive.OnlyWithCalls,
		}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: s.cfg.KeepAlive.Interval, Timeout: s.cfg.KeepAlive.Timeout}),
	)
	all := s.limits.limitCalls(s.countCalls(s.traced(s.withKVStream(g, codec))))
	s.api.Register(all)
	s.health = newHealthService(s.ready)
	healthpb.RegisterHealthServer(s.api.CheckRights(all), s.health)
	// The services Lock and Election are not in protobuf's global registry; lockpb describes them.
	options := reflection.ServerOptions{Services: g, DescriptorResolver: lockpb.New()}
	reflectionv1.RegisterServerReflectionServer(all, reflection.NewServerV1(options))
	reflectionv1alpha.RegisterServerReflectionServer(all, reflection.NewServer(options)) //nolint:staticcheck // for old clients
	s.health.addServices(g.GetServiceInfo())
	return g
}

// Addrs returns the listening addresses, beginning with those of Config.Listeners.
func (s *Server) Addrs() []net.Addr {
	addrs := make([]net.Addr, len(s.listeners))
	for i, l := range s.listeners {
		addrs[i] = l.Addr()
	}
	return addrs
}

// Run serves until ctx ends. Then it ends all streams, waits up to Config.Drain for running calls,
// closes all connections and returns nil. It returns an error if a listener fails.
func (s *Server) Run(ctx context.Context) error {
	if s.member.caps.Observe != nil && !s.cfg.HTTP.NoMetrics {
		defer s.member.caps.Observe(s.metrics.Events().Observer(), s.metrics.Events().CountCall)()
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, l := range s.listeners {
		group.Go(func() error { return s.split.accept(ctx, l) })
	}
	serve := func(l net.Listener) func() error {
		return func() error {
			// Serve may start after Stop if ctx ends early.
			if err := s.grpc.Serve(l); !errors.Is(err, grpc.ErrServerStopped) {
				return err
			}
			return nil
		}
	}
	group.Go(func() error { return s.limits.slowReaders.run(ctx) })
	group.Go(func() error { return s.watchMemory(ctx) })
	group.Go(serve(s.split.grpc))
	if s.gateway != nil {
		group.Go(serve(s.gateway.pipe))
	}
	group.Go(func() error {
		if err := s.http.Serve(s.split.http); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	group.Go(func() error {
		s.health.run(ctx, s.member)
		s.shutdown()
		return nil
	})
	return group.Wait()
}

func (s *Server) shutdown() {
	if err := closeListeners(s.listeners); err != nil {
		s.cfg.Logger.Warn("cannot close a listener", "err", err)
	}
	s.gate.Close()
	s.pages.streams.Close()
	if s.gateway != nil {
		s.gateway.stopReading()
	}
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		s.grpc.GracefulStop()
	}()
	ctx, cancel := context.WithTimeout(context.Background(), s.cfg.Drain)
	defer cancel()
	if s.http.Shutdown(ctx) != nil {
		_ = s.http.Close() // the drain time has passed
	}
	if s.gateway != nil {
		s.gateway.close(ctx)
	}
	select {
	case <-drained:
	case <-ctx.Done():
		s.grpc.Stop()
		<-drained
	}
	s.split.wait()
	s.limits.streamHandlers.Wait()
}

func closeListeners(listeners []net.Listener) error {
	var errs []error
	for _, l := range listeners {
		if err := l.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
