package etcdapi

import (
	"context"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/grpcwrap"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/filter"
	"github.com/concord-kv/concord/internal/sys/panics"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// Version is the etcd version of this API. Clients compare it with the minimum
// version that they support, so it has the form x.y.z.
const Version = "3.7.5"

// maxChunk is the target size of the chunks of a range stream. It is etcd's
// default request limit, 1.5 MiB.
const maxChunk = 3 << 19

// Options configures an API. In each field, zero means the default.
type Options struct {
	// MinLeaseTTL is the minimum TTL of a lease; shorter TTLs are raised to it.
	// Default 2 s, etcd's value for its default election timeout. It does not
	// apply to TTLs in milliseconds, which are a Concord extension.
	MinLeaseTTL time.Duration
	// Progress is the idle time after which a watch with progress_notify sends a
	// progress notification; default 10 min, as in etcd. Up to 10 % is added at random.
	Progress time.Duration
	// RequestTimeout is how long a call of an etcd client waits for the cluster; default 7 s.
	RequestTimeout time.Duration
	// AcceptsBatches reports whether a gRPC stream can send several responses at once, as a
	// *flat.Batch. Pass the stream's context. By default, no stream can.
	AcceptsBatches func(ctx context.Context) bool
	// Logger is the logger; default: no log output.
	Logger *slog.Logger
	// ClientScheme and PeerScheme are added to member addresses without a
	// scheme, because etcd's clients expect URLs; default http.
	ClientScheme, PeerScheme string
}

func (o Options) withDefaults() Options {
	set := func(d *time.Duration, def time.Duration) {
		if *d == 0 {
			*d = def
		}
	}
	set(&o.MinLeaseTTL, 2*time.Second)
	set(&o.RequestTimeout, DefaultRequestTimeout)
	set(&o.Progress, 10*time.Minute)
	if o.AcceptsBatches == nil {
		o.AcceptsBatches = func(context.Context) bool { return false }
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.ClientScheme == "" {
		o.ClientScheme = "http"
	}
	if o.PeerScheme == "" {
		o.PeerScheme = "http"
	}
	return o
}

// API implements etcd's gRPC services for one member. All methods are safe for concurrent use.
type API struct {
	// largeReads limits how many large range responses are built at the same time. The limit
	// leaves half of the CPU cores for small requests.
	largeReads *workqueue.Queue

	// Set by New, then read only.
	store        waitingStore // adds the caller to each call
	gate         *gate.Gate
	limits       kv.Limits
	callerLimits gate.CallerLimits
	cluster      kv.Cluster
	caps         kv.Capabilities
	identity     func() (kv.ClusterID, kv.MemberID, kv.Term)
	opts         Options
	stopped      context.Context

	// Safe for concurrent use.
	filters filter.Set
	// leaderSeen is when [API.hasLostLeader] last found a leader.
	leaderSeen atomic.Pointer[time.Time]
	// lastBatch caches encoded events, so that watches of the same key can share them.
	lastBatch lastBatch
	// responses maps each unsent response to the function that releases its reserved memory.
	//
	// These functions must not capture a stream or its context. After a connection has closed, gRPC
	// may keep such a function forever. This would leak the connection and all its unsent
	// responses.
	responses sync.Map
}

// New returns the API of the member behind g. When g is closed, all streams end with etcd's error
// "server stopped".
func New(g *gate.Gate, o Options) *API {
	cfg := g.Config()
	a := &API{
		largeReads: workqueue.New(int64(max(1, runtime.GOMAXPROCS(0)/2))),
		gate:       g, stopped: g.Stopping(), opts: o.withDefaults(),
		cluster: cfg.Cluster, caps: cfg.Capabilities, identity: cfg.Capabilities.Identity, limits: cfg.Limits, callerLimits: cfg.CallerLimits,
	}
	a.store = waitingStore{Store: g.Store(CredentialsOf), api: a, policy: likeEtcd}
	if a.identity == nil {
		a.identity = func() (kv.ClusterID, kv.MemberID, kv.Term) {
			s := a.cluster.Status()
			return s.Cluster, s.Member, s.Term
		}
	}
	return a
}

// Register registers etcd's services with s. The services check the rights of each caller.
func (a *API) Register(s grpc.ServiceRegistrar) {
	s = grpcwrap.Wrap(s, a.reportNoLeader, func(string, *grpc.StreamDesc) {})
	s = a.CheckRights(s)
	pb.RegisterKVServer(s, &kvServer{API: a})
	pb.RegisterWatchServer(s, &watchServer{API: a})
	pb.RegisterLeaseServer(s, &leaseServer{API: a, renewals: make(chan struct{}, maxRenewals)})
	pb.RegisterClusterServer(s, &clusterServer{API: a})
	pb.RegisterMaintenanceServer(s, &maintenanceServer{API: a, writingFile: make(chan struct{}, 1)})
	pb.RegisterAuthServer(s, &authServer{API: a})
	a.registerLockAndElection(s)
}

// header converts h to etcd's response header. Pass true to include Concord's extension fields.
func (a *API) header(h kv.Header, wanted bool) *pb.ResponseHeader {
	p := new(pb.ResponseHeader)
	a.fillHeader(p, h, wanted)
	return p
}

func (a *API) fillHeader(p *pb.ResponseHeader, h kv.Header, wanted bool) {
	cluster, member, term := a.identity()
	p.ClusterId, p.MemberId, p.RaftTerm = uint64(cluster), uint64(member), uint64(term)
	p.Revision = int64(h.Revision)
	if wanted {
		// Clients of 0.8.0 send expiry times only after a response with AcceptsExpires.
		extension.Set(p, &extension.ResponseHeader{TimeMs: new(uint64(h.Time)), AcceptsExpires: true})
	}
}

// currentHeader returns a response header for calls that do not access the store.
func (a *API) currentHeader() kv.Header {
	s := a.cluster.Status()
	return kv.Header{Revision: s.Revision, Time: s.Time}
}

// checkLeader returns an error if the cluster has no leader, and the client requires
// one with etcd's clientv3.WithRequireLeader.
func (a *API) checkLeader(ctx context.Context) error {
	if requiresLeader(ctx) && a.cluster.Status().Leader == 0 {
		return rpctypes.ErrGRPCNoLeader
	}
	return nil
}

// checkLeaderOfStream is [API.checkLeader] for a new stream, and first waits for an election.
//
// etcd's client moves its streams as soon as the leader is killed, and gives them up after the
// error "no leader". A follower of etcd has not noticed the loss by then, but this member has.
func (a *API) checkLeaderOfStream(ctx context.Context) error {
	if a.checkLeader(ctx) == nil {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, electionWait)
	defer cancel()
	// A linearizable read ends with the election, or at once if the leader is missing for long.
	_, _ = a.cluster.Members(limited)
	return a.checkLeader(ctx)
}

// reportNoLeader adds [API.checkLeader] and [API.redirectWrite] to a method.
func (a *API) reportNoLeader(service string, m *grpc.MethodDesc) {
	name, handle := "/"+service+"/"+m.MethodName, m.Handler
	isStatus := name == pb.Maintenance_Status_FullMethodName
	m.Handler = func(srv any, ctx context.Context, decode func(any) error, by grpc.UnaryServerInterceptor) (any, error) {
		// Concord's client requests the cluster ID with the headers of the watch that it starts.
		isExempt := isStatus && mayBeOwnClient(ctx)
		if err := a.checkLeader(ctx); err != nil && !isExempt {
			return nil, err
		}
		response, err := handle(srv, ctx, decode, by)
		if isNoLeader(err) {
			return nil, a.redirectWrite(ctx, name, err)
		}
		return response, err
	}
}

func requiresLeader(ctx context.Context) bool {
	if h := parsedHeaders(ctx); h != nil {
		return h.requiresLeader
	}
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

// whileUseful returns a context that ends when this member can no longer serve a long-running call,
// for example at shutdown. Its [context.Cause] is then a gRPC status error. Call done() when the
// call ends.
func (a *API) whileUseful(parent context.Context) (_ context.Context, cancel context.CancelCauseFunc, done func()) {
	ctx, end, endRunning := a.whileRunning(parent)
	cancel = func(cause error) { end(a.interruption(cause)) }
	// If this member cannot receive changes from the leader, fail at once. Otherwise a client that
	// tries its endpoints in turn would wait at this member each time.
	if a.cluster.Status().Blocked {
		end(blockedStatus())
	}
	var endRequire func()
	if requiresLeader(ctx) {
		endRequire = a.gate.RequireLeader(func(error) { cancel(rpctypes.ErrGRPCNoLeader) })
	} else {
		endRequire = a.gate.RequireProgress(func(error) { end(blockedStatus()) })
	}
	return ctx, cancel, func() {
		endRequire()
		endRunning()
	}
}

// whileRunning is like [API.whileUseful], but only the shutdown ends the context.
func (a *API) whileRunning(parent context.Context) (_ context.Context, cancel context.CancelCauseFunc, done func()) {
	ctx, cancel := context.WithCancelCause(parent)
	endStop := context.AfterFunc(a.stopped, func() { cancel(rpctypes.ErrGRPCStopped) })
	return ctx, cancel, func() {
		endStop()
		cancel(nil)
	}
}

// guard runs a goroutine of a stream, and ends the stream if it panics; see [panics.Guard].
func (a *API) guard(method string, cancel context.CancelCauseFunc, serve func()) {
	err := panics.Guard(a.opts.Logger, method, func() error {
		serve()
		return nil
	})
	if err != nil {
		cancel(toStatus(err))
	}
}

// interruption returns the error to send to a client whose stream has ended with err.
func (a *API) interruption(err error) error {
	if isNoLeader(err) && a.cluster.Status().Blocked {
		// Replace "no leader" with the real cause; see [gate.ErrBlocked].
		return blockedStatus()
	}
	return err
}

func blockedStatus() error { return wire.BlockedStatus(gate.ErrBlocked.Message) }

// StatusOf returns the gRPC status for an error of package kv.
func StatusOf(err error) error { return toStatus(err) }
