// Package gate is the entrance to a member for all network APIs. It turns the token and the
// certificate of a request into a caller, and provides a store that applies the quota and the
// memory limits of the caller's connection.
//
// The package knows no protocol. An API extracts a [Client] from its request, and calls the gate
// before it does expensive work for the request.
package gate

import (
	"cmp"
	"context"
	"time"

	"github.com/concord-kv/concord/internal/api/oidc"
	"github.com/concord-kv/concord/kv"
)

// Config configures a Gate. Only Cluster is required.
type Config struct {
	// Cluster provides the status of the member.
	Cluster kv.Cluster
	// Capabilities describes what the member supports; see [kv.CapabilitiesOf].
	Capabilities kv.Capabilities
	// Limits contains the request limits: Ops is etcd's max-txn-ops, RequestBytes is
	// max-request-bytes. The defaults are those of [kv.Limits].
	Limits kv.Limits
	// InFlightBytes is the maximum total size of the running requests of 64 to 256 KiB; default
	// 512 MiB. Further requests are rejected with [kv.ErrOverloaded].
	InFlightBytes int64
	// NoLeader is the time without a leader after which the streams that require a leader end;
	// default 3 s, as in etcd.
	NoLeader time.Duration
	// Quota is the maximum total size of keys, values and history in bytes. A write that would exceed the quota raises the alarm
	// NOSPACE. Zero and negative values mean no quota.
	Quota int64
	// CallerLimits limits the logins, watches and results of each client; default [NoLimits].
	CallerLimits CallerLimits
	// Tokens configures the tokens that [Gate.Login] returns.
	Tokens Tokens
	// OIDC verifies external identities. It can be nil.
	OIDC *oidc.Service
	// AuthRequired makes the gate reject all callers until authentication is enabled.
	AuthRequired bool
}

// Gate authenticates the requests for one member, and applies its quota and memory limits. All methods are safe for concurrent use.
type Gate struct {
	// Set by New, then read only.
	cfg     Config
	auth    kv.AuthStore // nil if the member has no users, or if a wrapper hides them
	store   kv.Store     // with the quota
	feeder  kv.CallbackWatcher
	stopped context.Context
	stop    context.CancelFunc
	// identified is the store for calls whose context already contains the caller. The field renewing wraps that store for
	// long-running requests, which must continue after changes of users and roles; see [Gate.Renewing].
	identified, renewing kv.Store

	// Safe for concurrent use.
	inFlight byteLimit
	leader   monitor
	progress monitor
}

// New returns the gate to a store.
func New(store kv.Store, cfg Config) *Gate {
	cfg.Limits = cfg.Limits.WithDefaults()
	cfg.InFlightBytes = cmp.Or(cfg.InFlightBytes, 512<<20)
	cfg.NoLeader = cmp.Or(cfg.NoLeader, 3*time.Second)
	if cfg.CallerLimits == nil {
		cfg.CallerLimits = NoLimits{}
	}
	g := &Gate{cfg: cfg, auth: cfg.Capabilities.Auth, feeder: cfg.Capabilities.CallbackWatcher}
	g.store = g.withQuota(store)
	g.identified = g.Store(func(context.Context) Credentials { return Credentials{} })
	g.renewing = g.Renewing(g.identified)
	if g.feeder == nil {
		g.feeder = watchFeeder{store}
	}
	g.stopped, g.stop = context.WithCancel(context.Background())
	g.inFlight.max = cfg.InFlightBytes
	g.leader = monitor{cause: kv.ErrNoLeader, grace: cfg.NoLeader, interval: cfg.NoLeader / 10, holds: func() bool {
		s := cfg.Cluster.Status()
		return s.Leader != 0 && !s.Blocked
	}}
	g.progress = monitor{cause: ErrBlocked, grace: cfg.NoLeader, interval: cfg.NoLeader / 3, holds: func() bool {
		return !cfg.Cluster.Status().Blocked
	}}
	return g
}

// Config returns the configuration with its defaults.
func (g *Gate) Config() Config { return g.cfg }

// Close tells the APIs to end their streams and waiting calls, so that clients reconnect to
// another member. Other calls continue.
func (g *Gate) Close() { g.stop() }

// Stopping returns a context that ends when Close is called.
func (g *Gate) Stopping() context.Context { return g.stopped }
