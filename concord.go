package concord

import (
	"context"
	"errors"
	"io"
	"iter"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/member/access"
	"github.com/concord-kv/concord/internal/registry"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Version is the version of this module, as x.y.z.
const Version = member.Version

// ErrRemoved is returned when this member has left the cluster or was removed from it. Its data
// directory cannot be used again. If the option [Cluster] is set, [Open] moves the old data aside
// and joins the cluster with a new member ID.
var ErrRemoved = member.ErrRemoved

// ErrRemovedWhileAbsent means that the cluster has removed this member automatically, because it
// was unreachable for too long. The error also matches [ErrRemoved].
//
// To rejoin, call [Node.Close], and then [Open] with the same arguments as before. Open moves the
// old data aside, and joins the cluster with a new member ID.
var ErrRemovedWhileAbsent = member.ErrRemovedWhileAbsent

// ErrLostEntries is the error with which a member stops if its Raft log lacks entries that it has
// acknowledged, for example because its data directory is an old copy. The member never runs with
// this data again. If the option [Heal] is set, call [Node.Close] and then [Open] with the same
// arguments, so that the member gets new data from the cluster. An error of Open matches
// ErrLostEntries only if another call of Open can succeed.
var ErrLostEntries = member.ErrLostEntries

// ErrClusterConflict means that another cluster has the same name and secret as this one, but
// different data. If this member is the only voter of its cluster, [Open], [Node.Ready] and writes
// then return this error. To resolve the conflict, select one of the clusters with [KeepData], and
// open the members of the other clusters with empty data directories and [Rejoin].
var ErrClusterConflict = member.ErrClusterConflict

// Node is a member that runs in this process. It implements [kv.Store]. All methods
// are safe for concurrent use. After Close, or after the member has failed, methods
// return [kv.ErrClosed].
//
// A Node also has the methods of [Admin] and implements [kv.Cluster], so that it can be passed to
// server.New. Two further methods create the first access token, and do not check the rights of the
// caller:
//
//	Bootstrap(ctx context.Context, id kv.TokenID) (done bool, err error)
//	EnsureRootToken(ctx context.Context, id kv.TokenID) error
//
// Bootstrap enables authentication and creates a token with the role root, unless authentication
// was ever configured before. EnsureRootToken makes sure that the token exists, has the role root
// and does not expire. [kv.NewSecretToken] returns a new token, and [kv.ParseSecretToken] its ID.
type Node struct {
	serverMethods
	memberHandle
	wiringHandle
	member   *member.Node
	registry *registry.Registry
}

type (
	memberHandle = member.Handle
	wiringHandle = wiring.Handle
)

// Open opens the member whose data is in the directory dir, and creates the directory if it does
// not exist. The directory is locked until the member is closed. Each member needs its own
// directory. A relative path, also in an option, refers to the working directory at this call.
//
// The member leaves other files in dir alone. It uses names such as "wal", "snap" and "history",
// and the first call of Open fails if one of them is taken.
//
// An option for a cluster, such as [Secret], is an error without the name of a [Cluster] or a list
// of [Peers].
//
// If the cluster does not exist yet, Open waits until enough members have started, or until ctx
// ends. After a restart, Open waits until the member has applied its own log, so reads at the level
// [kv.Eventual] find the earlier keys. Open can return before the member is able to serve other
// requests: [Node.Ready] waits for that. After Open has returned, ctx has no effect.
func Open(ctx context.Context, dir string, opts ...Option) (*Node, error) {
	cfg := newConfig(dir, opts)
	if dns := cfg.registry.DNS; dns != nil {
		if err := dns.Check(); err != nil {
			return nil, err
		}
	}
	cfg.Logger = logqueue.Wrap(cfg.Logger)
	defer logqueue.Flush(cfg.Logger) // the program may exit after an error
	n, err := member.Open(ctx, cfg.Config)
	if err != nil {
		return nil, err
	}
	r, err := registry.Start(member.RegistryHost{Node: n}, cfg.registry)
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	node := &Node{serverMethods: n, memberHandle: member.NewHandle(n), member: n, registry: r}
	node.wiringHandle = wiring.NewHandle(node, n)
	return node, nil
}

// Ready waits until the member can serve linearizable reads: the cluster has a leader, and the
// member has applied all entries that were committed before the call.
//
// Ready fails if the data of the members has diverged:
//   - [kv.ErrQuarantined] means that this member differs from the others, and has stopped serving
//     requests.
//   - [kv.ErrCorrupt] means that no majority of the voters has the same data.
func (n *Node) Ready(ctx context.Context) error { return n.member.ReadyForReads(ctx) }

// Done returns a channel that is closed when the member has ended: after Close, or
// after an error from which it cannot recover. [Node.Err] returns that error.
func (n *Node) Done() <-chan struct{} { return n.member.Done() }

// Err returns the error that ended the member, such as a failed disk. It returns nil while the
// member runs, even without a leader, and after Close. Use [Node.Ready] to test whether the member
// can serve requests.
func (n *Node) Err() error { return n.member.Err() }

// Close stops the member and releases its directory and ports. If the member is a voter and a
// learner is ready to replace it, Close first waits up to 20 election timeouts for that
// replacement. A leader also transfers the leadership. The member remains in the cluster;
// Admin().Leave removes it. All acknowledged writes are already durable. Calls in progress return
// an error. Further calls of Close return the result of the first.
func (n *Node) Close() error {
	n.registry.Close()
	return n.member.Close()
}

// DNSAddr returns the address of the member's DNS server. It returns "" without the option [DNS],
// and if the port was in use.
func (n *Node) DNSAddr() string { return n.registry.DNSAddr() }

// Get returns the value of a key. It returns [kv.ErrKeyNotFound] if the key does not
// exist.
func (n *Node) Get(ctx context.Context, key string, level kv.ReadLevel) (kv.KeyValue, error) {
	return n.member.Get(ctx, key, level)
}

// Put sets the value of a key. See [kv.WithTTL], [kv.WithLease] and [kv.WithPrev].
func (n *Node) Put(ctx context.Context, key, value string, opts ...kv.PutOption) (kv.PutResult, error) {
	return n.member.Put(ctx, key, value, opts...)
}

// Delete deletes a key. Deleting a key that does not exist is not an error.
func (n *Node) Delete(ctx context.Context, key string) (kv.DeleteResult, error) {
	return n.member.Delete(ctx, key)
}

// Range returns the keys in a range, at the latest or at an earlier revision. See [kv.KV].
func (n *Node) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if p := wiring.ProbeOf(ctx); p != nil {
		if res, ok := p.Respond(n.member.Wiring(), r.Key); ok {
			return res, nil
		}
	}
	return n.member.Range(ctx, r)
}

// Txn compares keys and then reads or changes several keys at one revision. See [kv.KV].
func (n *Node) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return n.member.Txn(ctx, t)
}

// Watch returns the changes of a range in the order of their revisions, until ctx ends. See
// [kv.Watcher].
func (n *Node) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return n.member.Watch(ctx, w)
}

// Compact deletes the old revisions before a revision. See [kv.KV].
func (n *Node) Compact(ctx context.Context, rev kv.Revision) (kv.Header, error) {
	return n.member.Compact(ctx, rev)
}

// Grant creates a lease. See [kv.Leaser].
func (n *Node) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	return n.member.Grant(ctx, g)
}

// KeepAlive renews a lease for its full TTL.
func (n *Node) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	return n.member.KeepAlive(ctx, id)
}

// Revoke ends a lease and deletes its keys.
func (n *Node) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	return n.member.Revoke(ctx, id)
}

// TimeToLive returns the remaining time of a lease. If keys is true, it also returns the keys that
// are attached to the lease.
func (n *Node) TimeToLive(ctx context.Context, id kv.LeaseID, keys bool) (kv.LeaseResult, error) {
	return n.member.TimeToLive(ctx, id, keys)
}

// Leases returns the IDs of all leases.
func (n *Node) Leases(ctx context.Context) (kv.LeasesResult, error) { return n.member.Leases(ctx) }

// Status returns the state of this member: its role, the leader, and the revision that it has
// applied.
func (n *Node) Status() kv.Status { return n.member.Status() }

// Settings returns the cluster settings that this member has applied.
func (n *Node) Settings() Settings { return Settings(n.member.Settings()) }

// ChangeSettings calls change with the current cluster settings, and stores the fields that it has
// changed. Concurrent changes of other fields are not lost.
func (n *Node) ChangeSettings(ctx context.Context, change func(*Settings)) error {
	return n.member.ChangeSettings(ctx, func(s *member.Settings) { change((*Settings)(s)) })
}

// History returns the interface for reading the past changes of the cluster, with their time and
// author, and for configuring how they are recorded. The recording is disabled by default; see
// [EnableHistory].
//
// This history is on disk. In contrast, the field History of [kv.ReadRules] sets how long old
// revisions stay in memory for [Node.Range] and [Node.Watch].
func (n *Node) History() kv.History { return n.member.History() }

// Subscribe returns a subscription to the member's events with these names, or to all events if
// there are no names. The subscription ends when ctx ends. [observe.Names] lists the names. An
// unknown name is an error. With [WithToken], the token needs the right to read telemetry.
func (n *Node) Subscribe(ctx context.Context, names ...string) (*observe.Subscription, error) {
	return n.member.Subscribe(ctx, names...)
}

// Capabilities returns the interfaces that the member supports in addition to [kv.Store]
// and [kv.Cluster]. server.New calls it.
func (n *Node) Capabilities() kv.Capabilities {
	c := n.member.Capabilities()
	c.Owner = n
	return c
}

// Admin returns the methods that manage the cluster and this member.
func (n *Node) Admin() Admin { return n.member }

// Admin contains the methods that manage a cluster: its members, users, access tokens, autopilot,
// alarms and backups. [Node] implements it. Package kv documents the methods, as in 'go doc
// kv.Cluster.Members':
//
//   - [kv.Cluster]: Status, Members, AddMember, PromoteMember, RemoveMember, UpdateMember,
//     MoveLeader.
//   - [kv.ClusterAdmin]: Overview, Follow, Leave.
//   - [kv.AutopilotAdmin]: Autopilot, SetAutopilot.
//   - [kv.ReadSettings]: ReadRules, ChangeReadRules.
//   - [kv.Authorizer]: EnableAuth, DisableAuth, AuthStatus, Auth, CheckPassword, Authorize.
//   - [kv.UserStore]: AddUser, User, Users, DeleteUser, SetPassword, GrantRole, RevokeRole.
//   - [kv.RoleStore]: AddRole, AuthRole, AuthRoles, DeleteRole, GrantPermission, RevokePermission.
//   - [kv.LoginTokenStore]: AddToken, TokenCaller, RevokeToken.
//   - [kv.AccessTokenStore]: CreateToken, AccessTokens, RevokeAccessToken, Can.
//   - [kv.AlarmAdmin]: Alarms, SetAlarm, Downgrade, SetDowngrade.
//   - [kv.HealthReporter]: Conditions.
//   - [kv.StatsReporter]: Figures.
type Admin interface {
	kv.Cluster
	kv.ClusterAdmin
	kv.AutopilotAdmin
	kv.ReadSettings
	kv.AuthStore
	kv.AccessTokenStore
	kv.AlarmAdmin
	kv.HealthReporter
	kv.StatsReporter
	// Backup writes a backup of all acknowledged data to w. Reads and writes continue
	// during the backup. The backup is complete only if Backup returns nil.
	Backup(ctx context.Context, w io.Writer) error
	// Name returns the member's name.
	Name() string
}

// WithToken returns a context for calls that are authenticated by an access token, such as
// "sk_concord_…". If authentication is enabled, these calls have the rights of the token. They
// return [kv.ErrInvalidAuthToken] if the token is invalid, unknown, revoked or expired. The methods
// that a server needs before it knows a caller ignore the token: Ready, Responds, AuthStatus,
// CheckPassword, TokenCaller, AddToken, Bootstrap and EnsureRootToken.
func WithToken(ctx context.Context, secret string) context.Context {
	return access.WithToken(ctx, secret)
}
