// Package client connects to a Concord or etcd cluster over the network. A [Client] is
// a [kv.Store]. It uses etcd's gRPC API with Concord's extensions, and Concord's HTTP
// API for access tokens and the administration of a cluster.
//
// A Client uses one endpoint at a time. If a call fails there, it retries the call at
// the next endpoint. It also retries writes, because each write has a request ID, by
// which a Concord cluster executes it only once. etcd does not support request IDs; a
// write that may have reached an etcd server is not retried.
//
// gRPC, which this package imports, adds the pages /debug/requests and /debug/events to
// [net/http.DefaultServeMux]. They respond to callers on the same machine. The build tag
// grpcnotrace removes them.
package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/internal/sys/resolver"
	"github.com/concord-kv/concord/kv"
)

// Config configures a Client. Only Endpoints is required. In other fields, zero means the default.
type Config struct {
	// Endpoints are the client addresses of the members, as host:port or as URL with the scheme
	// http, https or unix. Each address of a host name counts as an endpoint.
	Endpoints []string
	// EndpointOrder is the order in which the client tries the endpoints. The default is the order
	// of the profile if Endpoints comes from a profile, and otherwise [ListedOrder]. Set
	// [RandomOrder] if many clients have the same list.
	EndpointOrder EndpointOrder
	// Profile is the path of a file with connection settings; [LoadProfile] sets it. After a
	// failure, the client reloads the endpoints and the token from this file. If you override
	// Endpoints or Token before calling [New], that setting is never reloaded.
	Profile string
	// LoadEndpoints, if set, returns the current addresses of the members, or nil to keep the old
	// ones. The client calls it when an endpoint fails, at most once per second. The client holds a
	// lock meanwhile, so the function must not block or use the client.
	LoadEndpoints func() []string
	// LearnMembers lets the client fail over to Concord members that are not listed in Endpoints.
	// The client reads the member list in the background. It sends credentials to a new address
	// only after the expected member has responded there.
	//
	// The setting has no effect if the client connects through a proxy, a port mapping or a Unix
	// socket.
	LearnMembers bool
	// TLS is the configuration for all endpoints. If it is nil, only endpoints with the
	// scheme https use TLS, with the default configuration.
	TLS *tls.Config
	// If LoadTLS is set, it replaces the field TLS. The client calls LoadTLS for each new
	// connection, so that a long-running client can use renewed certificates.
	LoadTLS func() *tls.Config
	// Timeout is the time limit of a call with all its retries, if the context of the
	// call has no deadline; default 10 s. It does not apply to watches.
	Timeout time.Duration
	// DialTimeout is the time limit of one attempt to connect, including its handshakes. By
	// default, an attempt may take 10 s, but a call that cannot wait leaves it after 2 s: the first
	// call of a client, [Client.Status], and a call of the HTTP API. After an attempt has timed
	// out, the next one can spend half of its time on waiting for the budget; see Stall.
	DialTimeout time.Duration
	// ConnectTimeout is the time limit of a call while no endpoint accepts a connection. The
	// default is the value of Timeout. The client tries each endpoint at least once, and leaves an
	// attempt after DialTimeout or 2 s. Only renewals and watches wait for its end.
	ConnectTimeout time.Duration
	// Stall is the time without any response from an endpoint after which the client checks the
	// health of the endpoint; default 1 s. If the connection then delivers no data for twice this
	// time, the client closes it. If the deadline of a call is near, the client checks earlier. The
	// call can then move to another endpoint in two cases. Either only the other endpoint has a
	// connection, or only the other endpoint has a quorum.
	//
	// All such work has a budget, so that a slow cluster does not get more requests. If it is used
	// up, the next check can be late by five times Stall, or more while renewals are slow too.
	Stall time.Duration
	// Backoff is the pause after all endpoints have failed. It doubles after each further failure
	// of all endpoints, up to MaxBackoff. Half of each pause is random. The defaults are 20 ms and
	// 500 ms.
	Backoff, MaxBackoff time.Duration
	// User and Password are the credentials for a cluster with authentication. The
	// client logs in at its first call, and again when its token has expired.
	User, Password string
	// Token is an access token, or a login token from [Client.Login]. Set either Token, or User and
	// Password. [New] rejects an access token that is incomplete or mistyped.
	Token string
	// If LoadToken is set, the client calls it after the cluster has rejected Token or denied a
	// permission. If the result is another token, the client repeats the call or continues the
	// watch with it, and uses it from then on.
	LoadToken func() string
	// JWTSource makes the client log in with the identity that its platform gives it, and renew the
	// login in the background: "file:PATH" for Kubernetes, "env:VARIABLE" for GitLab CI, or
	// "github:AUDIENCE" for GitHub Actions.
	JWTSource string
	// Author is the name that the history shows for the changes of this client, for example
	// "deploy@build-1". The history marks the name as unverified. To set a name and a message only
	// for some calls, pass them a context from [kv.WithAuthor].
	Author string
	// ClusterID, if not 0, is verified on each new connection before the connection carries a call.
	// An endpoint of another cluster counts as unreachable. A restore from a backup changes the
	// cluster ID.
	ClusterID kv.ClusterID
	// NoRequestIDs disables request IDs. The client then never retries a write that may
	// have reached a server.
	NoRequestIDs bool
	// Limits are the request limits that the client checks before it sends a request. By default,
	// the client rejects only requests that no server accepts. The server also checks its own
	// limits.
	Limits kv.Limits

	// loaded is the content of the file when [LoadProfile] read it, or nil.
	loaded *profile.Profile
	// handshakeTimeout is the time limit of an attempt to connect, including its handshake.
	handshakeTimeout time.Duration
	// socketTimeout, if not 0, is a shorter limit for the handshake of TCP.
	socketTimeout time.Duration
}

func (c Config) withDefaults() Config {
	set := func(d *time.Duration, def time.Duration) {
		if *d == 0 {
			*d = def
		}
	}
	set(&c.Timeout, 10*time.Second)
	c.handshakeTimeout = cmp.Or(c.DialTimeout, 10*time.Second)
	set(&c.DialTimeout, 2*time.Second)
	set(&c.Stall, time.Second)
	c.Stall = min(c.Stall, 1000*time.Hour) // so that its multiples do not overflow
	set(&c.Backoff, 20*time.Millisecond)
	set(&c.MaxBackoff, 500*time.Millisecond)
	if c.Limits == (kv.Limits{}) {
		c.Limits = kv.Limits{KeyBytes: 64 << 10, RequestBytes: 1<<31 - 1, Ops: 1 << 20, Depth: 100}
	}
	c.Profile = posix.AbsPath(c.Profile) // the program can change its working directory later
	c.Limits = c.Limits.WithDefaults()
	return c
}

// tls returns the TLS configuration for a new connection, or nil.
func (c *Config) tls() *tls.Config {
	if c.LoadTLS != nil {
		return c.LoadTLS()
	}
	return c.TLS
}

// Client is a client of a cluster. Create it with [New] and end it with [Client.Close].
// It is safe for concurrent use.
//
// # Methods by task
//
// A method without a comment implements an interface of package kv, which describes it.
//
// The client itself:
//   - Wait and end: [Client.Ready], [Client.Close], [Client.Done], [Client.Err].
//   - Describe the connection: [Client.Endpoints], [Client.LearnedEndpoints],
//     [Client.RespondingCluster], [Client.CredentialID].
//   - Call any route of the HTTP API: [Client.CallHTTP].
//
// Keys:
//   - Read: [Client.Get], [Client.Range], [Client.Find], [Client.Children].
//   - Write: [Client.Put], [Client.Delete], [Client.Txn], [Client.RequestLimits].
//   - Watch: [Client.Watch], [Client.WatchFiltered].
//   - Leases: [Client.Grant], [Client.KeepAlive], [Client.Revoke], [Client.TimeToLive],
//     [Client.Leases], [Client.DescribeLeases].
//   - Old revisions in memory: [Client.RevisionAgo], [Client.Compact], [Client.ReadRules],
//     [Client.ChangeReadRules].
//   - The history in the journal: [Client.Records], [Client.RangeAt], [Client.RevisionAtTime],
//     [Client.EachJournal], [Client.HistoryStatus], [Client.ChangeHistory], [Client.Purge].
//   - Schemas: [Client.Schemas], [Client.Schema], [Client.SetSchema], [Client.RemoveSchema],
//     [Client.CheckWrites].
//   - Quotas: [Client.Quotas], [Client.SetQuota], [Client.RemoveQuota].
//   - Programs that read a configuration: [Client.Readers], [Client.ReportReader],
//     [Client.RemoveReader].
//
// Access:
//   - Authentication: [Client.AuthStatus], [Client.EnableAuth], [Client.DisableAuth],
//     [Client.Login], [Client.BrowserLogin].
//   - Users: [Client.Users], [Client.User], [Client.AddUser], [Client.DeleteUser],
//     [Client.SetPassword], [Client.GrantRole], [Client.RevokeRole].
//   - Roles: [Client.AuthRoles], [Client.AuthRole], [Client.AddRole], [Client.DeleteRole],
//     [Client.GrantPermission], [Client.RevokePermission].
//   - Access tokens: [Client.AccessTokens], [Client.ExpiredTokens], [Client.CreateToken],
//     [Client.ChangeToken], [Client.ChangeTokenByName], [Client.RevokeAccessToken],
//     [Client.RevokeTokenByName].
//   - OpenID Connect: [Client.Issuers], [Client.SetIssuer], [Client.DeleteIssuer],
//     [Client.SetIssuerRule], [Client.DeleteIssuerRule], [Client.IssuerLogins],
//     [Client.EndIssuerLogin].
//   - Check a permission: [Client.Can], [Client.CanByName], [Client.CanJWT].
//   - Callers and their leases: [Client.Callers], [Client.LeaseRules], [Client.SetLeaseRules].
//   - Hide secret values: [Client.SecretKeys], [Client.ChangeSecretKeys].
//   - End or replace credentials: [Client.Offboard], [Client.RotateKeys].
//
// The cluster:
//   - Health: [Client.ClusterStatus], [Client.Status], [Client.Diagnose], [Client.Alarms],
//     [Client.ClearAlarm], [Client.LogLevel], [Client.SetLogLevel].
//   - Members, through Concord's HTTP API: [Client.ClusterMembers], [Client.ClusterAdd],
//     [Client.ClusterPromote], [Client.ClusterDemote], [Client.ClusterRemove],
//     [Client.ClusterLeave], [Client.ClusterMoveLeader].
//   - Members, through etcd's API, which also works with etcd: [Client.Members],
//     [Client.AddMember], [Client.PromoteMember], [Client.UpdateMember], [Client.RemoveMember],
//     [Client.MoveLeader].
//   - Autopilot: [Client.Autopilot], [Client.ChangeAutopilot].
//   - Feature level: [Client.Level], [Client.RaiseLevel].
//   - Backups: [Client.Backup], [Client.BackupSchedule], [Client.ChangeBackupSchedule],
//     [Client.RemoveBackupSchedule].
type Client struct {
	// Set by New, then read only.
	cfg     Config
	session *session        // nil without credentials
	members *memberFinder   // nil without Config.LearnMembers
	ctx     context.Context // canceled by Close
	stop    context.CancelFunc

	// Safe for concurrent use.
	all         atomic.Pointer[[]*endpoint] // see endpoints
	current     atomic.Pointer[endpoint]    // the endpoint in use
	server      atomic.Int32                // serverKind
	ids         requestIDs
	running     sync.WaitGroup
	budget      *budget
	watchTurns  watchTurns
	lastRenewal atomic.Pointer[renewal]
	// reportTimedOut is true if the last report got no response, which has cost its connection.
	reportTimedOut atomic.Bool

	// listMu guards refreshed. It must also be held to replace the endpoint list, [Client.all].
	listMu    sync.Mutex
	refreshed time.Time
}

var _ kv.Store = (*Client)(nil)

// New returns a client. The client connects at its first call.
func New(cfg Config) (_ *Client, err error) {
	cfg = cfg.withDefaults()
	if len(cfg.Endpoints) == 0 {
		return nil, kv.Errorf(kv.InvalidArgument, "client: no endpoints; set at least one host:port")
	}
	if cfg.Stall < 0 {
		return nil, kv.Errorf(kv.InvalidArgument, "client: Stall is %v; set a positive duration, or 0 for the default", cfg.Stall)
	}
	c := &Client{cfg: cfg, budget: newBudget(cfg.Stall)}
	c.all.Store(new([]*endpoint))
	c.ctx, c.stop = context.WithCancel(context.Background())
	c.ids.random = func() (id [16]byte) {
		_, _ = rand.Read(id[:]) // never fails: crypto/rand
		return id
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.Close())
		}
	}()
	c.followProfile()
	if err := c.cfg.EndpointOrder.Check(); err != nil {
		return nil, err
	}
	c.session, err = newSession(c.ctx, &c.cfg)
	if err != nil {
		return nil, err
	}
	if err := c.configure(cfg.Endpoints); err != nil {
		return nil, err
	}
	c.current.Store(c.endpoints()[0])
	if cfg.LearnMembers {
		c.members = &memberFinder{client: c, hosts: resolver.New(nil), changed: make(chan struct{}, 1)}
		c.running.Go(func() { c.members.run(c.ctx) })
	}
	if cfg.JWTSource != "" {
		c.running.Go(c.renewLogin)
	}
	c.running.Go(func() { c.watchStalls(c.ctx) })
	return c, nil
}

// Close ends all calls and watches and closes the connections.
func (c *Client) Close() error {
	// Hold listMu while the client stops. Otherwise a running DNS lookup could add an endpoint
	// afterwards, and nothing would close that endpoint.
	c.listMu.Lock()
	c.stop()
	c.listMu.Unlock()
	c.running.Wait()
	var errs []error
	for _, e := range c.endpoints() {
		errs = append(errs, e.close())
	}
	return errors.Join(errs...)
}

// Endpoints returns the configured endpoints.
func (c *Client) Endpoints() []string { return append([]string(nil), c.cfg.Endpoints...) }
