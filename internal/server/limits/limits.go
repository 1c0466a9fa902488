// Package limits limits the resources of the clients of a server: connections, request rates, logins,
// streams, watches and memory. It also ends the connections of clients that transfer data too
// slowly. docs/reference/limits.md lists the limits.
package limits

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Config contains the fields of the type ClientLimits of package server, which documents them. Its
// defaults are already applied, and 0 means no limit.
type Config struct {
	InFlightBytes int64
	ArrivingBytes int64
	Rate          float64
	Burst         int
	Streams       int
	Watches       int
	Connections   int
	SlowReader    time.Duration
}

// Options describes the server and the member whose clients are limited.
type Options struct {
	Clients Config
	// Connections is the maximum number of connections of all clients; 0 means no limit.
	Connections int
	// Logger may be nil.
	Logger *slog.Logger
	// Stats provides the memory limit of the member; nil means that it has none. Cluster provides the
	// size of its data, and is required with Stats.
	Stats   kv.StatsReporter
	Cluster kv.Cluster
}

// Limits enforces the limits for the clients of one server. It implements [gate.CallerLimits]. Its
// methods are safe for concurrent use. Its exported fields may be replaced until the first client
// connects.
type Limits struct {
	// User returns the name of the user with these credentials, or "". By default, it returns "".
	User func(context.Context, gate.Credentials) string
	// Report is called when a client has reached a limit.
	Report func(observe.Limit)
	// LimitQueues wraps each gRPC stream to limit its queued messages. By default, it does nothing.
	LimitQueues func(grpc.ServerStream) grpc.ServerStream
	// Requests is the memory for large requests.
	Requests *Pool
	// Results is the memory for the results of reads, and for events.
	Results *Pool

	// Set by New, then read only.
	opts        Options
	cfg         Config
	log         *slog.Logger
	requestRate *rateLimiter // nil without a rate limit
	callers     *callerTable // maps the hash of a login or access token to the key of its user
	slowReaders *slowReaders
	logins      *loginLimiter
	incomplete  *incompleteLimit
	open        *connTable
	elements    *Pool // for the operations of JSON transactions

	// Safe for concurrent use.
	streams, watches, addresses keyedCounter
	streamHandlers              sync.WaitGroup
	connections                 atomic.Int64
	rejectedConnections         atomic.Uint64
}

// New returns the limits of a server. The caller must call [Limits.Run].
func New(o Options) *Limits {
	l := &Limits{
		User:        func(context.Context, gate.Credentials) string { return "" },
		Report:      func(observe.Limit) {},
		LimitQueues: func(s grpc.ServerStream) grpc.ServerStream { return s },
		Requests:    NewPool(o.Clients.InFlightBytes),
		Results:     NewPool(0),
		opts:        o, cfg: o.Clients, log: cmp.Or(o.Logger, slog.New(slog.DiscardHandler)),
		callers: newCallerTable(), slowReaders: newSlowReaders(o.Clients.SlowReader), logins: newLoginLimiter(),
		open: newConnTable(), elements: NewPool(elementMemory),
	}
	l.streams.max, l.watches.max, l.addresses.max = l.cfg.Streams, l.cfg.Watches, l.cfg.Connections
	l.incomplete = newIncompleteLimit(l.cfg.ArrivingBytes, l.connectionClosed)
	l.Requests.StallGrace = stallGrace
	if o.Stats != nil {
		l.Results = NewPool(o.Stats.Figures().Memory.Limit / resultShare)
	}
	if l.cfg.Rate > 0 {
		l.requestRate = newRateLimiter(l.cfg.Rate, l.cfg.Burst)
	}
	return l
}

// Run closes the connections and streams of clients that are too slow or use too much memory, until
// ctx ends.
func (l *Limits) Run(ctx context.Context) {
	var slow sync.WaitGroup
	defer slow.Wait()
	slow.Go(func() { l.slowReaders.run(ctx) })
	l.watchMemory(ctx)
}

// Go runs f in a goroutine that may outlive the handler of its call. f must return when the
// connection is closed.
func (l *Limits) Go(f func()) { l.streamHandlers.Go(f) }

// Wait waits for the goroutines of [Limits.Go], and for the handlers of aborted streams.
func (l *Limits) Wait() { l.streamHandlers.Wait() }

// Usage describes the resources that all clients use.
type Usage struct {
	Connections int64
	// IncompleteBytes is the memory of partly received messages.
	IncompleteBytes int64
	// ConnectionBytes is the memory that counts towards the budget of all clients, such as watches
	// and queued messages. Without a memory limit, it omits the connections and calls themselves.
	ConnectionBytes int64
}

// Usage returns the current usage.
func (l *Limits) Usage() Usage {
	return Usage{Connections: l.connections.Load(), IncompleteBytes: l.incomplete.total.Load(), ConnectionBytes: l.open.used.Load()}
}

// HasRate reports whether the request rate is limited.
func (l *Limits) HasRate() bool { return l.requestRate != nil }

// TakeRate counts one request of c. If c has reached the rate limit, it returns an error and the
// time until the next request is admitted. HasRate must be true.
func (l *Limits) TakeRate(ctx context.Context, c gate.Client) (wait time.Duration, err error) {
	if wait = l.requestRate.take(l.callerKey(ctx, c)); wait > 0 {
		return wait, l.rateError(wait)
	}
	return 0, nil
}

// callerKey returns the hash that identifies the caller for the per-caller limits. If the call has
// a token, the caller is the user of this token. Until the token is verified, the caller is
// identified by the client's address instead.
func (l *Limits) callerKey(ctx context.Context, c gate.Client) uint64 {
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
	name := l.User(ctx, c.Credentials)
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
func (l *Limits) limitReached(name string, most int64) {
	l.Report(observe.Limit{Kind: observe.LimitHit, Limit: name, Max: most})
}

func (l *Limits) rateError(wait time.Duration) error {
	l.limitReached("rate", int64(l.cfg.Burst))
	return kv.WithNextStep(fmt.Errorf("%w", kv.ErrRateLimited),
		fmt.Sprintf("wait %v, or raise --rate-limit", wait.Round(time.Millisecond)))
}

// OpenEvents applies the limits for streams and watches to an event stream. The caller must call
// release when the stream has ended.
func (l *Limits) OpenEvents(ctx context.Context, client gate.Client) (release func(), err error) {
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
func (l *Limits) connectionRejected(c Conn) {
	l.limitReached("connections", int64(l.cfg.Connections))
	if n := l.rejectedConnections.Add(1); n&(n-1) == 0 {
		l.log.Warn("too many connections", "remote", c.RemoteAddr(), "rejected", n, "limit", l.cfg.Connections)
	}
}

// connectionClosed reports that the limit for incomplete messages has closed a connection, for the
// n-th time. It logs a warning only if n is a power of two.
func (l *Limits) connectionClosed(n uint64) {
	l.limitReached("arriving", l.cfg.ArrivingBytes)
	if n&(n-1) == 0 {
		l.log.Warn("closed a connection: incomplete client messages use too much memory", "closed", n, "limit", l.cfg.ArrivingBytes)
	}
}

func (l *Limits) StartLogin(ctx context.Context, from gate.Origin, user string) (done func(right bool), err error) {
	done, err = l.logins.attempt(ctx, user, addressOfPeer(from.Addr))
	if err != nil {
		l.limitReached("logins", freeFailuresPerAddress)
	}
	return done, err
}

func (l *Limits) AddWatch(ctx context.Context, client gate.Client) (remove func(), err error) {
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
