package etcdapi

import (
	"context"
	"log/slog"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/filter"
	"github.com/concord-kv/concord/kv"
)

// Version is the etcd version of this API. Clients compare it with the minimum
// version that they support, so it has the form x.y.z.
const Version = "3.7.3"

// maxChunk is the target size of the chunks of a range stream. It is etcd's
// default request limit, 1.5 MiB.
const maxChunk = 3 << 19

// Options configures an API. In each field, zero means the default.
type Options struct {
	// Limits contains the request limits: Ops is etcd's max-txn-ops, RequestBytes is
	// max-request-bytes. The defaults are those of [kv.Limits]; etcd's defaults are 128
	// and 1.5 MiB.
	Limits kv.Limits
	// InFlightBytes is the maximum total size of all running requests of at least 64
	// KiB; default 512 MiB. Further requests are rejected with etcd's "too many
	// requests".
	InFlightBytes int64
	// MinLeaseTTL is the minimum TTL of a lease; shorter TTLs are raised to it.
	// Default 2 s, etcd's value for its default election timeout. It does not
	// apply to TTLs in milliseconds, which are a Concord extension.
	MinLeaseTTL time.Duration
	// Progress is the idle time after which a watch with progress_notify sends a
	// progress notification; default 10 min, as in etcd. Up to 10 % is added at random.
	Progress time.Duration
	// NoLeader is the time without a leader after which the server ends the streams that require a
	// leader (etcd's clientv3.WithRequireLeader). The default is 3 s, as in etcd.
	NoLeader time.Duration
	// Quota is the maximum size of keys, values and history in bytes, which the status
	// returns as db_size_quota. A write above it raises the alarm NOSPACE. Zero and
	// negative values mean no quota.
	Quota int64
	// CallerLimits limits the logins and watches of each caller; default: no limits.
	CallerLimits CallerLimits
	// AcceptsBatches reports whether SendMsg of the stream with the context ctx accepts a pointer
	// to a Batch of package flat; default: no stream does.
	AcceptsBatches func(ctx context.Context) bool
	// Logger is the logger; default: no log output.
	Logger *slog.Logger
	// ClientScheme and PeerScheme are added to member addresses without a
	// scheme, because etcd's clients expect URLs; default http.
	ClientScheme, PeerScheme string
	// Tokens configures the tokens that Authenticate returns.
	Tokens Tokens
	// Capabilities describes what the member supports; see [kv.CapabilitiesOf].
	Capabilities kv.Capabilities
	// AuthRequired makes the API reject all calls until authentication is enabled. The API also
	// rejects calls that would disable authentication.
	AuthRequired bool
}

func (o Options) withDefaults() Options {
	o.Limits = o.Limits.WithDefaults()
	set := func(d *time.Duration, def time.Duration) {
		if *d == 0 {
			*d = def
		}
	}
	set(&o.MinLeaseTTL, 2*time.Second)
	set(&o.Progress, 10*time.Minute)
	set(&o.NoLeader, 3*time.Second)
	if o.CallerLimits == nil {
		o.CallerLimits = noLimits{}
	}
	if o.AcceptsBatches == nil {
		o.AcceptsBatches = func(context.Context) bool { return false }
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.InFlightBytes == 0 {
		o.InFlightBytes = 512 << 20
	}
	if o.ClientScheme == "" {
		o.ClientScheme = "http"
	}
	if o.PeerScheme == "" {
		o.PeerScheme = "http"
	}
	return o
}

// API implements the services. All methods are safe for concurrent use.
type API struct {
	// Set by New, then read only.
	store    kv.Store // adds the caller to each call
	feeder   kv.CallbackWatcher
	cluster  kv.Cluster
	caps     kv.Capabilities
	identity func() (kv.ClusterID, kv.MemberID, kv.Term)
	opts     Options
	stopped  context.Context
	stop     context.CancelFunc

	// Safe for concurrent use.
	filters  filter.Set
	inFlight byteLimit
	leader   leaderMonitor
	// lastBatch caches encoded events, so that watches of the same key can share them.
	lastBatch lastBatch
	// responses maps each unsent response to the function that releases its reserved memory. These
	// functions must not refer to a stream or to its context. If a connection is closed before the
	// response was sent, gRPC can retain the function for an unlimited time. The function would then
	// keep the connection and all its unsent responses in memory.
	responses sync.Map
}

// New returns the API of a member.
func New(store kv.Store, cluster kv.Cluster, o Options) *API {
	a := &API{cluster: cluster, opts: o.withDefaults(), caps: o.Capabilities}
	a.store = &callerStore{store: a.withQuota(store), api: a}
	if a.feeder = a.caps.CallbackWatcher; a.feeder == nil {
		a.feeder = watchFeeder{store}
	}
	a.stopped, a.stop = context.WithCancel(context.Background())
	a.inFlight.max = a.opts.InFlightBytes
	a.leader = leaderMonitor{
		hasLeader: func() bool { return cluster.Status().Leader != 0 },
		grace:     a.opts.NoLeader,
	}
	if a.identity = a.caps.Identity; a.identity == nil {
		a.identity = func() (kv.ClusterID, kv.MemberID, kv.Term) {
			s := cluster.Status()
			return s.Cluster, s.Member, s.Term
		}
	}
	return a
}

// Register registers etcd's services with s. The services check the rights of each caller.
func (a *API) Register(s grpc.ServiceRegistrar) {
	s = a.CheckRights(s)
	pb.RegisterKVServer(s, &kvServer{API: a})
	pb.RegisterWatchServer(s, &watchServer{API: a})
	pb.RegisterLeaseServer(s, &leaseServer{API: a, renewals: make(chan struct{}, maxRenewals)})
	pb.RegisterClusterServer(s, &clusterServer{API: a})
	pb.RegisterMaintenanceServer(s, &maintenanceServer{API: a, writingFile: make(chan struct{}, 1)})
	pb.RegisterAuthServer(s, &authServer{API: a})
	a.registerLockAndElection(s)
}

// Close ends all streams with etcd's error "server stopped", so that clients reconnect
// to another member. Unary calls continue.
func (a *API) Close() { a.stop() }

// Stopping returns a context that ends when Close is called.
func (a *API) Stopping() context.Context { return a.stopped }

// header converts h to etcd's response header, with Concord's extension fields if wanted is true.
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
		extension.Set(p, &extension.ResponseHeader{TimeMs: proto.Uint64(uint64(h.Time))})
	}
}

// currentHeader returns the current revision and cluster time, for responses of calls
// that do not access the store.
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

func requiresLeader(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}
