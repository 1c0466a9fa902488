package server

import (
	"cmp"
	"crypto/tls"
	"log/slog"
	"math"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/server/conn"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// The defaults of the limits for clients. The manual takes their values from here.
const (
	defaultConnections   = 20_000
	defaultHandshake     = 5 * time.Second
	defaultInFlightBytes = 512 << 20
	defaultCallerStreams = 100_000
	defaultCallerWatches = 1_000_000
	defaultSlowReader    = time.Minute
)

// Config configures a Server. Addrs or Listeners are required; other zero
// fields mean their defaults. Relative paths refer to the working directory at the call of [New].
type Config struct {
	// Addrs lists the addresses to listen on: host:port, unix:PATH or
	// unix://PATH. Port 0 selects a free port; see [Server.Addrs].
	Addrs []string
	// Listeners are used in addition to Addrs. The Server closes them.
	Listeners []net.Listener
	// TLS is the TLS configuration of the server; nil means no TLS. Listeners that were wrapped
	// with [Listen] use their own configuration instead. The Server sets NextProtos.
	TLS *tls.Config
	// Logger receives the server's log messages; default: no log output. Messages are written in
	// the background, so a slow Logger cannot block the server. If thousands of messages are
	// waiting, further ones are dropped, and a warning reports how many.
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
	// Drain is the maximum time for which calls may continue after the server begins to stop;
	// default 5 s.
	Drain time.Duration
	// Dismissal is the maximum duration of [Server.Dismiss]; default 7 s.
	Dismissal time.Duration

	// Etcd contains settings that etcd also has.
	Etcd EtcdConfig
	// Tracing traces calls; default: none.
	Tracing Tracing
	// Clients limits the resources of each caller and of all callers together.
	Clients ClientLimits
	// Auth configures authentication.
	Auth AuthConfig
	// JoinKeys returns the current secrets and certificates that the server sends to a machine with
	// a valid join token. If JoinKeys is nil, no machine can join with a token.
	JoinKeys func() (JoinKeys, error)
	// HTTP configures the HTTP pages and the JSON gateway.
	HTTP HTTPConfig
	// KeepAlive configures the pings on gRPC connections.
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
	// RequestTimeout is how long a call of an etcd client waits for a leader and for its result.
	// etcd uses 5 s plus two election timeouts; default 7 s.
	RequestTimeout time.Duration
}

// Tracing records traces of calls.
type Tracing interface {
	// Registrar wraps s. Each gRPC service that is registered through the wrapper has its calls
	// traced.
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
	c.Logger = logqueue.Wrap(c.Logger)
	if c.Connections == 0 {
		c.Connections = defaultConnections
	}
	c.Clients = c.Clients.withDefaults(c.Connections)
	if c.Streams == 0 {
		c.Streams = 1 << 14
	}
	if c.Handshake == 0 {
		c.Handshake = defaultHandshake
	}
	if c.Drain == 0 {
		c.Drain = 5 * time.Second
	}
	if c.Dismissal <= 0 {
		c.Dismissal = 7 * time.Second // leaves time for the rest of a stop within the 10 s of Docker
	}
	c.KeepAlive = KeepAliveConfig{
		MinTime:       cmp.Or(c.KeepAlive.MinTime, 5*time.Second),
		Interval:      cmp.Or(c.KeepAlive.Interval, 2*time.Hour),
		Timeout:       cmp.Or(c.KeepAlive.Timeout, 20*time.Second),
		OnlyWithCalls: c.KeepAlive.OnlyWithCalls,
	}
	c.Etcd.RequestTimeout = cmp.Or(c.Etcd.RequestTimeout, etcdapi.DefaultRequestTimeout)
	c.Auth.IssuerSecretsDir = posix.AbsPath(c.Auth.IssuerSecretsDir)
	c.TLS = conn.WithProtocols(c.TLS, Everything)
	return c
}

// AuthConfig configures login tokens.
type AuthConfig struct {
	// Token is etcd's --auth-token: "simple" (the default), or "jwt" with options, as in
	// jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m. It must be equal on all members.
	Token string
	// TTL is how long a simple token is valid; default 5 min, as in etcd. A use in the second half
	// of that time renews it.
	TTL time.Duration
	// Required makes authentication mandatory. Until it is enabled, the server answers only health
	// and version requests. The server also refuses to disable it. The member must support user
	// accounts.
	Required bool
	// IssuerSecretsDir is a directory with one optional file per OpenID Connect issuer, named after
	// the issuer. For an issuer with browser logins, the file contains the OAuth client secret. For
	// other issuers, it contains a bearer token for downloading their signing keys. The server
	// reads the file at each use.
	IssuerSecretsDir string
}

// Check returns an error if the token configuration is invalid. It reads the key files.
func (c AuthConfig) Check() error {
	_, err := c.tokens()
	return err
}

func (c AuthConfig) tokens() (gate.Tokens, error) { return gate.ParseTokens(c.Token, c.TTL) }

// HTTPConfig configures the HTTP/1 pages and the JSON gateway. By default, the server
// rejects requests that a browser sends for web pages of other sites.
type HTTPConfig struct {
	// Origins lists the web page origins that may call this server, as in https://ui.example.com
	// (etcd: --cors). "*" allows all, which is etcd's default. Without Origins, writes and
	// websockets that a browser sends for pages of other sites are rejected.
	Origins []string
	// Hosts lists the host names that requests without TLS may use (etcd: --host-whitelist). IP
	// addresses, localhost, the name of this machine and the host names in Names are always
	// allowed. "*" allows all, which is etcd's default, and "*.example.com" all names below
	// example.com. The list protects against DNS rebinding. If it is empty, all names are allowed
	// while authentication is on, because a malicious page has no credentials.
	Hosts []string
	// Names lists the host names in the addresses of this server.
	Names []string
	// NoGateway disables the JSON gateway (/v3/…).
	NoGateway bool
	// NoMetrics disables /metrics and /debug/vars.
	NoMetrics bool
	// Profiles enables /debug/pprof/ for callers with the right to read
	// telemetry (etcd: --enable-pprof).
	Profiles bool
	// Console enables the web console at /ui/, and redirects browsers from / to it.
	Console bool
	// ConsoleName is the name of the cluster in the console. The login page shows it to every
	// visitor.
	ConsoleName string
}

// ClientLimits limits the resources of one caller. A caller is identified by its access token or
// login token, or by the common name of its client certificate. Callers without credentials, and
// all callers while authentication is off, are identified by their IP address. Zero fields mean
// their defaults; a negative value means no limit.
type ClientLimits struct {
	// InFlightBytes limits the memory of the large requests in progress, for all callers together;
	// default 512 MiB. A request above 256 KiB counts with twice its size, and waits until this
	// much memory is available. If a request needs more than InFlightBytes, it waits until no other
	// large request is in progress. Smaller requests count towards the member's memory limit.
	//
	// Compressed gRPC requests above 16 KiB have a separate limit of this size, and wait for it.
	InFlightBytes int64
	// ArrivingBytes limits the memory of partly received messages, for all clients together;
	// default InFlightBytes. Above the limit, the server refuses stalled requests, and then the
	// newest ones of the caller that uses the most. It closes a connection only if it cannot refuse
	// a request by itself.
	ArrivingBytes int64
	// Rate is the number of requests per second that one caller may make on average; default
	// unlimited. Burst is the number of requests that it may make at once; default Rate. Above the
	// limit, unary requests are rejected with [kv.ErrRateLimited], and messages on open streams are
	// delayed. So are the logins, watch streams and keep-alive streams of gRPC clients. Health
	// checks do not count.
	Rate  float64
	Burst int
	// Streams is the maximum number of open streams per caller; default
	// 100,000. Additional streams are rejected with [kv.ErrTooManyStreams].
	Streams int
	// Watches is the maximum number of watches per caller on all its streams; default 1,000,000.
	// Additional watches are rejected with [kv.ErrTooManyWatches].
	Watches int
	// Connections is the maximum number of connections per IP address; default three quarters of
	// Config.Connections. Additional connections are closed immediately.
	Connections int
	// SlowReader is the time after which the server ends the stream of a client that does not read,
	// with [kv.ErrSlowReader]; default 1 min. If the client reads nothing at all, the server closes
	// the connection.
	SlowReader time.Duration
}

func (c ClientLimits) withDefaults(connections int) ClientLimits {
	set := func(n *int, value int) {
		switch {
		case *n == 0:
			*n = value
		case *n < 0:
			*n = 0
		}
	}
	c.InFlightBytes = cmp.Or(c.InFlightBytes, defaultInFlightBytes)
	if c.InFlightBytes < 0 {
		c.InFlightBytes = math.MaxInt64
	}
	c.ArrivingBytes = cmp.Or(c.ArrivingBytes, c.InFlightBytes)
	c.ArrivingBytes = max(c.ArrivingBytes, 0)
	set(&c.Burst, max(1, int(c.Rate)))
	set(&c.Streams, defaultCallerStreams)
	set(&c.Watches, defaultCallerWatches)
	set(&c.Connections, max(1, connections*3/4))
	if c.SlowReader == 0 {
		c.SlowReader = defaultSlowReader
	}
	return c
}
