// Package gate applies the checks that all network APIs of a member share. It identifies the caller
// by token and certificate. It also provides a store that enforces the quota and the connection's
// memory limits.
//
// The package is independent of gRPC and HTTP. Each API builds a [Client] from a request, and calls
// this package before doing expensive work.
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
	// NoLeader is how long the member may be without a leader before it ends the client streams
	// that require one. The default is 3 s, as in etcd.
	NoLeader time.Duration
	// Quota is the maximum total size of keys, values and history in bytes. A write that would
	// exceed the quota raises the alarm NOSPACE. Zero and negative values mean no quota.
	Quota int64
	// CallerLimits limits each client's logins, its watches, and the memory for its read results;
	// default [NoLimits].
	CallerLimits CallerLimits
	// Tokens configures the tokens that [Gate.Login] returns.
	Tokens Tokens
	// OIDC verifies external identities. It can be nil.
	OIDC *oidc.Service
	// AuthRequired makes the gate reject all callers until authentication is enabled.
	AuthRequired bool
}

// Gate authenticates the requests for one member, and applies its quota and memory limits. All
// methods are safe for concurrent use.
type Gate struct {
	// Set by New, then read only.
	cfg     Config
	auth    kv.AuthStore // nil if the member has no users, or if a wrapper hides them
	store   kv.Store     // with the quota
	feeder  kv.CallbackWatcher
	stopped context.Context
	stop    context.CancelFunc
	// Both stores run each call as the user in the call's context. The second also lets a long call
	// continue when users or roles change; see [Gate.Renewing].
	identified, renewing kv.Store

	// Safe for concurrent use.
	leader      monitor
	progress    monitor
	dismissible dismissible
}

// New returns the gate to a store.
func New(store kv.Store, cfg Config) *Gate {
	cfg.Limits = cfg.Limits.WithDefaults()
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
