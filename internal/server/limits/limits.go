package limits

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/diagnosis/clients"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Config contains the limits for clients. It has the same fields as the type ClientLimits of
// package server, which documents them. Unlike there, the defaults are already filled in, and 0
// means no limit.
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
	// Stats provides the memory limit of the member. If Stats is nil, there is no limit. Otherwise
	// Cluster must be set too; it provides the size of the member's data.
	Stats   kv.StatsReporter
	Cluster kv.Cluster
	// TokenLimits is an optional function that returns the limits of an access token, given the
	// token's short ID. See [kv.Capabilities.TokenLimits].
	TokenLimits func(mark uint64) (kv.TokenLimits, bool)
	// Doctor may be nil.
	Doctor wiring.Doctor
}

// Limits enforces the limits for the clients of one server. It implements [gate.CallerLimits]. Its
// methods are safe for concurrent use. Its exported fields may be replaced until the first client
// connects.
type Limits struct {
	// User returns the caller with these credentials. By default, all callers are anonymous.
	User func(context.Context, gate.Credentials) kv.Caller
	// Report is called when a client has reached a limit.
	Report func(observe.Limit)
	// LimitQueues wraps each gRPC stream to limit its queued messages. By default, it does nothing.
	LimitQueues func(grpc.ServerStream) grpc.ServerStream
	// Requests is the memory for large requests.
	Requests *Pool
	// Decompressed is the memory for compressed gRPC requests after their decompression. Such a
	// request may already hold a part of Requests, so a wait for that pool could deadlock.
	Decompressed *Pool
	// Results is the memory pool for the results of reads and for watch events.
	Results *Pool

	// Set by New, then read only.
	opts        Options
	cfg         Config
	slowAfter   time.Duration
	log         *slog.Logger
	requestRate *rateLimiter
	callers     *callerRegistry
	slowReaders *slowReaders
	logins      *loginLimiter
	incomplete  *incompleteLimit
	open        *connTable
	elements    *Pool // for the operations of transactions
	observer    *clients.Observer

	// Safe for concurrent use.
	addresses           keyedCounter
	streamHandlers      sync.WaitGroup
	connections         atomic.Int64
	waitingUploads      atomic.Int64 // see reserveBeforeBody
	rejectedConnections atomic.Uint64
}

// New returns a Limits that enforces the limits in o for the clients of one server. The caller must
// call [Limits.Run].
func New(o Options) *Limits {
	l := &Limits{
		User:         func(context.Context, gate.Credentials) kv.Caller { return kv.Caller{} },
		Report:       func(observe.Limit) {},
		LimitQueues:  func(s grpc.ServerStream) grpc.ServerStream { return s },
		Requests:     NewPool(o.Clients.InFlightBytes),
		Decompressed: NewPool(o.Clients.InFlightBytes),
		Results:      NewPool(0),
		opts:         o, cfg: o.Clients, log: cmp.Or(o.Logger, slog.New(slog.DiscardHandler)),
		slowReaders: newSlowReaders(o.Clients.SlowReader), logins: newLoginLimiter(),
		open: newConnTable(), elements: NewPool(elementMemory), requestRate: newRateLimiter(o.Clients.Rate, o.Clients.Burst),
	}
	l.addresses.max, l.open.onShed = l.cfg.Connections, l.callerShed
	l.incomplete = newIncompleteLimit(l.cfg.ArrivingBytes, l.connectionClosed)
	l.open.incomplete = l.incomplete
	l.callers = newCallerRegistry()
	l.observer = clients.New(o.Doctor, clients.Limits{Rate: l.cfg.Rate, Watches: l.cfg.Watches, Streams: l.cfg.Streams})
	if o.Doctor != nil {
		l.slowAfter = o.Doctor.SlowAfter()
	}
	if o.Stats != nil {
		l.Results = NewPool(resources.Budget(o.Stats.Figures().Memory.Limit).Results())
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

// Wait blocks until all goroutines started with [Limits.Go] have ended. It also waits for handlers
// that are still running after their stream was aborted.
func (l *Limits) Wait() { l.streamHandlers.Wait() }

// Usage describes the resources that all clients use.
type Usage struct {
	Connections int64
	// IncompleteBytes is the memory of partly received messages.
	IncompleteBytes int64
	// ConnectionBytes is the memory that all client connections use, for example for watches and
	// queued messages. A fixed overhead per connection and per call is included only if the member
	// has a memory limit.
	ConnectionBytes int64
}

// Usage returns the current usage.
func (l *Limits) Usage() Usage {
	return Usage{Connections: l.connections.Load(), IncompleteBytes: l.incomplete.total.Load(), ConnectionBytes: l.open.reportedBytes()}
}

// ReservedBytes returns the memory of the requests and results in progress, which is free again
// when their calls have ended.
func (l *Limits) ReservedBytes() int64 {
	pools := l.Results.Used() + l.Requests.Used() + l.Decompressed.Used()
	return pools + l.incomplete.total.Load() + l.open.transient.Load()
}

// limitReached reports the name and the value of a reached limit to the observers.
func (l *Limits) limitReached(name string, most int64) {
	l.Report(observe.Limit{Kind: observe.LimitHit, Limit: name, Max: most})
}

// connectionRejected reports a connection that a limit has rejected. It writes a log message only
// for the 1st, 2nd, 4th, 8th, … such connection.
func (l *Limits) connectionRejected(c Conn, cause string, limit int64) {
	l.limitReached("connections", limit)
	l.RefusedConnection(c.RemoteAddr(), cause, "let the clients reuse their connections, or raise the limit "+limitOfCause[cause])
	if n := l.rejectedConnections.Add(1); n&(n-1) == 0 {
		l.log.Warn("rejected a connection", "cause", cause, "limit", limit, "remote", c.RemoteAddr(), "rejected", n)
	}
}

// callerShed logs that the server has closed connections of the client s. When the server reaches
// its limit for connections or memory, it closes connections of the client that uses the most.
func (l *Limits) callerShed(s *callerShare, cause string, closed int) {
	if who := s.largest.owner.Load(); who == nil || who.lastShed.due() {
		l.log.Warn(logged.CallerShed, "cause", cause, "caller", s.largest.callerName(),
			"closed", closed, "connections", len(s.conns), "bytes", s.bytes,
			"remote", s.conns[0].conn.RemoteAddr(), "setting", limitOfCause[cause])
	}
}

// connectionClosed records that the server has closed a connection to free the memory of partly
// received messages. n counts all such connections so far. A warning is logged only for n = 1, 2,
// 4, 8 and so on.
func (l *Limits) connectionClosed(n uint64) {
	l.limitReached("arriving", l.cfg.ArrivingBytes)
	if n&(n-1) == 0 {
		l.log.Warn(logged.IncompleteMessages, "closed", n, "limit", l.cfg.ArrivingBytes)
	}
}

func (l *Limits) StartLogin(ctx context.Context, from gate.Origin, user, password string) (done func(right bool), err error) {
	finish, err := l.logins.attempt(ctx, user, password, addressOfPeer(from.Addr))
	if err != nil {
		l.limitReached("logins", freeFailuresPerAddress)
		l.noteFailedLogin(from, user)
		if ctx.Err() != nil { // the end of a wait is otherwise no error
			refusal := clients.DelayedLogin
			refusal.Detail = take(&l.anonymous(from).failedLogin)
			l.Failed(gate.Client{Origin: from}, &refusal)
		}
		return nil, err
	}
	began := l.clock() // after the deliberate delay
	return func(right bool) {
		finish(right)
		if !right {
			l.noteFailedLogin(from, user)
		}
		isBrowser := user == "" // it waits for its issuer
		// The password of an abandoned login may have been wrong.
		if right && !isBrowser && ctx.Err() == nil {
			s := l.recognize(gate.Client{Origin: from})
			l.charge(s, "Authenticate", l.clock()-began, 0)
		}
	}, nil
}
