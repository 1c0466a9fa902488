package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/handlers"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// ClientLimits limits the resources of one caller. A caller is identified by its access token or
// login token, or by the common name of its client certificate. Callers without credentials, and
// all callers while authentication is off, are identified by their IP address. Zero fields mean
// their defaults; a negative value means no limit.
type ClientLimits struct {
	// InFlightBytes limits the memory of the large requests in progress, for all callers together;
	// default 512 MiB. Requests below 64 KiB do not count. A request above 256 KiB counts with
	// twice its size, and waits until this much memory is available. If a request needs more than
	// InFlightBytes, it waits until no other large request is in progress. Requests of 64 to 256 KiB
	// have a separate limit of the same size, above which the server rejects them.
	InFlightBytes int64
	// ArrivingBytes limits the memory of partly received messages, for all clients together;
	// default InFlightBytes. While these messages exceed the limit, the server closes connections.
	// It first closes the connection for which the number of buffered bytes, multiplied by their
	// age, is highest.
	ArrivingBytes int64
	// Rate is the number of requests per second that one caller may make on average; default
	// unlimited. Burst is the number of requests that it may make at once; default Rate. Above the
	// limit, unary requests are rejected with [kv.ErrRateLimited], and messages on open streams are
	// delayed. Health checks do not count.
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
	if c.InFlightBytes = cmp.Or(c.InFlightBytes, 512<<20); c.InFlightBytes < 0 {
		c.InFlightBytes = math.MaxInt64
	}
	c.ArrivingBytes = cmp.Or(c.ArrivingBytes, c.InFlightBytes)
	c.ArrivingBytes = max(c.ArrivingBytes, 0)
	set(&c.Burst, max(1, int(c.Rate)))
	set(&c.Streams, 100_000)
	set(&c.Watches, 1_000_000)
	set(&c.Connections, max(1, connections*3/4))
	if c.SlowReader == 0 {
		c.SlowReader = time.Minute
	}
	return c
}

// limits enforces a ClientLimits.
type limits struct {
	// Set by newLimits, then read only.
	cfg         ClientLimits
	log         *slog.Logger
	user        func(context.Context, gate.Credentials) string
	reportLimit func(observe.Limit)
	requestRate *rateLimiter // nil without a rate limit
	callers     *callerTable // maps the hash of a login or access token to the key of its user
	slowReaders *slowReaders
	logins      *loginLimiter
	incomplete  *incompleteLimit
	open        *connTable
	requests    *memoryPool // for large requests
	results     *memoryPool // for the results of reads, and for events
	elements    *memoryPool // for the operations of JSON transactions

	// Safe for concurrent use.
	streams, watches, addresses keyedCounter
	streamHandlers              sync.WaitGroup // running stream handlers
	rejectedConnections         atomic.Uint64
}

func newLimits(cfg Config) *limits {
	l := &limits{cfg: cfg.Clients, log: cfg.Logger, slowReaders: newSlowReaders(cfg.Clients.SlowReader), logins: newLoginLimiter(), callers: newCallerTable(), reportLimit: func(observe.Limit) {}}
	l.streams.max, l.watches.max, l.addresses.max = l.cfg.Streams, l.cfg.Watches, l.cfg.Connections
	l.incomplete = newIncompleteLimit(l.cfg.ArrivingBytes, l.connectionClosed)
	l.requests, l.results = newMemoryPool(l.cfg.InFlightBytes), newMemoryPool(0)
	l.elements = newMemoryPool(elementMemory)
	l.requests.stallGrace = stallGrace
	if l.cfg.Rate > 0 {
		l.requestRate = newRateLimiter(l.cfg.Rate, l.cfg.Burst)
	}
	return l
}

// keyedCounter limits the number of open streams, watches or connections of each client to max. If
// max is 0, there is no limit.
type keyedCounter struct {
	max    int
	mu     sync.Mutex
	counts map[uint64]int
}

func (t *keyedCounter) acquire(key uint64) bool {
	if t.max == 0 {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts[key] >= t.max {
		return false
	}
	if t.counts == nil {
		t.counts = map[uint64]int{}
	}
	t.counts[key]++
	return true
}

func (t *keyedCounter) release(key uint64) {
	if t.max == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts[key]--
	if t.counts[key] == 0 {
		delete(t.counts, key)
	}
}

// address is the origin of a call: an IPv4 address, the /64 network of an IPv6 address, or the name
// of a unix socket. A whole /64 network counts as one origin, because RFC 6177 recommends that each
// customer receives at least such a network.
type address struct {
	ip   netip.Addr
	name string
}

const ipv6NetworkBits = 64

func (a address) isLocal() bool { return !a.ip.IsValid() || a.ip.IsLoopback() }

// String returns the address for log lines.
func (a address) String() string {
	if a.ip.IsValid() {
		return a.ip.String()
	}
	return a.name
}

// addressOfPeer returns the zero address if from is nil.
func addressOfPeer(from net.Addr) address {
	if from == nil {
		return address{}
	}
	if tcp, ok := from.(*net.TCPAddr); ok {
		return addressOfIP(tcp.AddrPort().Addr())
	}
	return parseAddress(from.String())
}

func addressOfIP(ip netip.Addr) address {
	ip = ip.Unmap().WithZone("")
	if ip.Is6() && !ip.IsLoopback() {
		if network, err := ip.Prefix(ipv6NetworkBits); err == nil {
			ip = network.Addr()
		}
	}
	return address{ip: ip}
}

func parseAddress(text string) address {
	host := text
	if h, _, err := net.SplitHostPort(text); err == nil {
		host = h
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return addressOfIP(ip)
	}
	return address{name: text}
}

// callerKey returns the hash that identifies the caller for the per-caller limits. If the call has
// a token, the caller is the user of this token. Until the token is verified, the caller is
// identified by the client's address instead.
func (l *limits) callerKey(ctx context.Context, c gate.Client) uint64 {
	if c.Token == "" && c.Certificate != "" {
		return l.callers.key('u', c.Certificate)
	}
	if c.Token == "" {
		return l.callers.addressKey(addressOfPeer(c.Addr))
	}
	shown := l.callers.key('t', c.Token)
	p, lock := l.callers.lock(shown)
	if key := uint64(p.extra); key != 0 {
		p.value = time.Now().UnixNano()
		lock.Unlock()
		return key
	}
	lock.Unlock()
	from := l.callers.addressKey(addressOfPeer(c.Addr))
	if l.requestRate != nil && l.requestRate.take(from) > 0 {
		return from
	}
	name := l.user(ctx, c.Credentials)
	if name == "" {
		return from
	}
	key := l.callers.key('u', name)
	p, lock = l.callers.lock(shown)
	p.value, p.extra = time.Now().UnixNano(), int64(key)
	lock.Unlock()
	return key
}

// limitReached reports the name and the value of a reached limit to the observers.
func (l *limits) limitReached(name string, most int64) {
	l.reportLimit(observe.Limit{Kind: observe.LimitHit, Limit: name, Max: most})
}

func (l *limits) rateError(wait time.Duration) error {
	l.limitReached("rate", int64(l.cfg.Burst))
	return kv.WithNextStep(fmt.Errorf("%w", kv.ErrRateLimited), fmt.Sprintf("wait %v, or raise --rate-limit", wait.Round(time.Millisecond)))
}

// waitForRate blocks until the rate limit admits the next message of a caller on a stream.
func (l *limits) waitForRate(ctx context.Context, key uint64) error {
	for l.requestRate != nil {
		wait := l.requestRate.take(key)
		if wait <= 0 {
			break
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return etcdapi.StatusOf(context.Cause(ctx))
		}
	}
	return nil
}

// unlimitedServices have no rate limit: monitoring must work when the member is overloaded.
var unlimitedServices = map[string]bool{"grpc.health.v1.Health": true}

func (l *limits) limitCalls(s grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return handlers.Wrap(s, l.limitUnary, l.limitStream)
}

func (l *limits) limitUnary(service string, m *grpc.MethodDesc) {
	if l.requestRate == nil || unlimitedServices[service] {
		return
	}
	handle := m.Handler
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (any, error) {
		if wait := l.requestRate.take(l.callerKey(ctx, etcdapi.ClientOf(ctx))); wait > 0 {
			return nil, etcdapi.StatusOf(l.rateError(wait))
		}
		return handle(srv, ctx, decode, by)
	}
}

func (l *limits) limitStream(service string, m *grpc.StreamDesc) {
	handle, name := m.Handler, "/"+service+"/"+m.StreamName
	m.Handler = func(srv any, stream grpc.ServerStream) error {
		return l.openStream(name, func(s grpc.ServerStream) error { return handle(srv, s) }, stream)
	}
}

func (l *limits) openStream(name string, serve func(grpc.ServerStream) error, stream grpc.ServerStream) error {
	client := etcdapi.ClientOf(stream.Context())
	key := l.callerKey(stream.Context(), client)
	if l.requestRate != nil {
		if wait := l.requestRate.take(key); wait > 0 {
			return etcdapi.StatusOf(l.rateError(wait))
		}
	}
	if !l.open.admit(l.open.get(client.Conn)) || !l.streams.acquire(key) {
		l.limitReached("streams", int64(l.cfg.Streams))
		return etcdapi.StatusOf(kv.ErrTooManyStreams)
	}
	defer l.streams.release(key)
	return l.serveStream(name, serve, l.withQueueLimit(stream), key)
}

// openEvents applies the limits for streams and watches to an event stream. The caller must call
// release when the stream has ended.
func (l *limits) openEvents(ctx context.Context, client gate.Client) (release func(), err error) {
	key := l.callerKey(ctx, client)
	if !l.streams.acquire(key) {
		l.limitReached("streams", int64(l.cfg.Streams))
		return nil, kv.ErrTooManyStreams
	}
	remove, err := l.AddWatch(ctx, client)
	if err != nil {
		l.streams.release(key)
		return nil, err
	}
	return func() {
		remove()
		l.streams.release(key)
	}, nil
}

// connectionRejected reports a connection that was rejected because there are too many. It writes a
// log message only for the 1st, 2nd, 4th, 8th, … such connection.
func (l *limits) connectionRejected(c net.Conn) {
	l.limitReached("connections", int64(l.cfg.Connections))
	if n := l.rejectedConnections.Add(1); n&(n-1) == 0 {
		l.log.Warn("too many connections", "remote", c.RemoteAddr(), "rejected", n, "limit", l.cfg.Connections)
	}
}

// connectionClosed reports that the limit for incomplete messages has closed a connection, for the
// n-th time. It logs a warning only if n is a power of two.
func (l *limits) connectionClosed(n uint64) {
	l.limitReached("arriving", l.cfg.ArrivingBytes)
	if n&(n-1) == 0 {
		l.log.Warn("closed a connection: incomplete client messages use too much memory", "closed", n, "limit", l.cfg.ArrivingBytes)
	}
}

func (l *limits) StartLogin(ctx context.Context, from gate.Origin, user string) (done func(right bool), err error) {
	done, err = l.logins.attempt(ctx, user, addressOfPeer(from.Addr))
	if err != nil {
		l.limitReached("logins", freeFailuresPerAddress)
	}
	return done, err
}

func (l *limits) AddWatch(ctx context.Context, client gate.Client) (remove func(), err error) {
	key := l.callerKey(ctx, client)
	c := l.open.get(client.Conn)
	if !l.open.admit(c) || !l.watches.acquire(key) {
		l.limitReached("watches", int64(l.cfg.Watches))
		return nil, kv.ErrTooManyWatches
	}
	l.open.addWatches(c, 1)
	return func() {
		l.watches.release(key)
		l.open.addWatches(c, -1)
	}, nil
}

// limitPages applies the rate limit to HTTP requests, except health checks. Requests to the JSON
// gateway are limited later, as gRPC calls.
func (l *limits) limitPages(next http.Handler) http.Handler {
	if l.requestRate == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		page, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		switch page {
		case "health", "livez", "readyz", "v3", "v3alpha", "v3beta": // gateway requests are counted as gRPC calls
			next.ServeHTTP(w, r)
			return
		}
		if wait := l.requestRate.take(l.callerKey(r.Context(), httpClient(r))); wait > 0 {
			w.Header().Set("Retry-After", strconv.Itoa(int(wait/time.Second)+1))
			httpapi.WriteError(w, l.rateError(wait))
			return
		}
		next.ServeHTTP(w, r)
	})
}
