package concord

import (
	"crypto/tls"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/concord-kv/concord/internal/api/dnsapi"
	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/registry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Option configures the member that [Open] opens.
type Option func(*config)

type config struct {
	member.Config
	registry registry.Config
}

func newConfig(dir string, opts []Option) config {
	c := config{Config: member.Config{Dir: dir, RegistryPrefix: servicekey.Root}}
	for _, opt := range opts {
		opt(&c)
	}
	return c
}

// Name sets the member's name. The default is "n1". With the option [Cluster], the default is the
// host name, followed by the port if the port is not 2380. The member keeps this default name after
// it was chosen.
func Name(name string) Option { return func(c *config) { c.Name = name } }

// Zone sets the failure domain of the member, such as a data center; see [kv.CheckZone]. At feature
// level 3, the autopilot spreads the voters over the zones. The zone can change at each start.
func Zone(name string) Option { return func(c *config) { c.Zone = name } }

// NeverVote keeps the member a learner, for example in a distant region. It can join an existing
// cluster, but cannot form one. If the member is already a voter, the autopilot promotes a learner
// in its place and demotes the member. The member runs no health checks of services, unless it is
// the only voter, as after a recovery.
func NeverVote() Option { return func(c *config) { c.NeverVote = true } }

// ClientAddrs sets the addresses at which this program serves clients. They are
// published in the member list. An address without a specific host, such as ":2379", is
// replaced by the addresses of this machine.
func ClientAddrs(addrs ...string) Option { return func(c *config) { c.ClientAddrs = addrs } }

// Logger sets the logger of the member. The default discards all log output. The handler is called
// in the background, so it cannot block the member. If 4,096 records wait for it, further ones are
// lost, and a warning reports their number.
func Logger(l *slog.Logger) Option { return func(c *config) { c.Logger = l } }

// Limits sets the largest requests that the member accepts. See [kv.Limits] for the defaults.
func Limits(l kv.Limits) Option { return func(c *config) { c.Limits = l } }

// Schemas lets the member check writes against the schemas of the cluster. Pass the function
// Compile of package schema. Without this option, the member refuses to write keys that have an
// enforced schema.
func Schemas(compile kv.SchemaCompiler) Option { return func(c *config) { c.CompileSchema = compile } }

// MemoryLimit sets how much memory the process may use, in bytes, at least 64 MiB.
// 0, the default, means no limit.
//
// A member that uses seven eighths of the limit is called full. If a majority of the voters is not
// full, these voters continue without the full member. Writes and linearizable reads on the full
// member then fail with [kv.ErrNoLeader] until the data fits into its memory again. Without such a
// majority, all members reject writes that increase the data, with [kv.ErrNoMemory]. Reads,
// deletes, lease renewals and compaction then continue, and fewer old revisions are retained. The
// member is no longer full when its memory use has fallen to 13/16 of the limit.
//
// The last eighth is reserved for memory that the garbage collector has not freed yet. If
// the process mostly runs the member, also call [debug.SetMemoryLimit], as 'concord serve'
// does.
func MemoryLimit(bytes int64) Option { return func(c *config) { c.MemoryLimit = bytes } }

// SnapshotEvery sets after how many bytes of log the member writes a snapshot. The
// default is 64 MiB or the size of the last snapshot, whichever is larger.
func SnapshotEvery(bytes int64) Option { return func(c *config) { c.SnapshotBytes = bytes } }

// Timing sets the heartbeat interval (default 100ms) and the election timeout (default 1s, at least
// five heartbeat intervals). All members need the same values. 0 means the default.
func Timing(heartbeat, election time.Duration) Option {
	return func(c *config) { c.Heartbeat, c.ElectionTimeout = heartbeat, election }
}

// AutoCompaction sets how this member compacts old revisions while it is the leader. Use the same
// value on all members.
//
// The option overrides the cluster's retention settings ([Settings]), with two side effects. The
// total size of old revisions is no longer limited. And compaction no longer waits for slow
// watches.
func AutoCompaction(how Compaction) Option {
	return func(c *config) { c.Compaction = (*member.Compaction)(&how) }
}

// EnableHistory makes a new cluster record its history from the start, for 30 days and up to 1 GiB.
// All members that form the cluster need the option. It has no effect on a cluster that exists; use
// [Node.History] to enable history there, and to change the limits.
func EnableHistory() Option { return func(c *config) { c.History = true } }

// Observe registers functions that the member calls for its events. It can be used
// several times. The functions are called synchronously and must return immediately;
// see package observe. Use [Node.Subscribe] for functions that need more time.
func Observe(o observe.Observer) Option {
	return func(c *config) { c.Observers = append(c.Observers, o) }
}

// SlowRequests makes the member log each call that takes d or longer. The log line has the message
// "slow request" and the duration of each stage of the call. The default, 0, disables these lines.
// At most ten calls per second are logged. If calls were omitted, the next log line reports their
// number in the attribute "unlogged".
func SlowRequests(d time.Duration) Option { return func(c *config) { c.SlowRequests = d } }

// Cluster makes the node a member of the cluster with this name. Processes with the same
// name and the same [Secret] discover each other, form one cluster, and join it if they
// start later. Every process can use the same options at every start. A member finds
// its cluster again after the addresses of the other members have changed.
//
// By default, processes discover each other by multicast and gossip on the local
// network. [Join], [JoinDNS] and [JoinFile] add other ways. An empty name is an error.
func Cluster(name string, opts ...ClusterOption) Option {
	return func(c *config) {
		c.SetClusterName(name)
		for _, opt := range opts {
			opt((*clusterConfig)(&c.Cluster))
		}
	}
}

// OnWaiting sets a function that is called while [Open] waits for other members, each time that the
// reason changes. The function must return quickly.
func OnWaiting(f func(reason string)) Option { return func(c *config) { c.OnWaiting = f } }

// Secret sets the cluster secret, at least 16 bytes. [NewSecret] and 'concord secret'
// create one. All traffic between members is encrypted and authenticated with keys
// derived from it. The option needs [Cluster] or [Peers].
//
// The text s can contain several secrets, one per line. The member uses the first and accepts all;
// see [SecretFile]. With [Peers], the secret is used for TLS between members unless [PeerTLS] is
// set.
func Secret(s string) Option { return func(c *config) { c.Cluster.Secret = s } }

// SecretFile reads the cluster secret from a file with one secret per line. The member
// uses the first secret for its own messages and accepts all of them from other members.
//
// The file is read again while the member runs, so the secret can be changed without a
// restart. Complete each step on all members before the next step:
//
//  1. Add the new secret as the second line.
//  2. Move the new secret to the first line.
//  3. Remove the old secret.
//
// After each step the members reconnect. After the last step they close connections that
// use the old secret. If the file is unreadable or invalid, the member logs an error and
// continues with the previous secrets.
func SecretFile(path string) Option { return func(c *config) { c.Cluster.SecretFile = path } }

// NewSecret returns a new random secret: letters and digits with 130 bits of entropy.
func NewSecret() string { return secret.New() }

// Rejoin allows a member to join its cluster with a new member ID if the member is new or its data
// directory is damaged. The member joins as a learner, copies the data from the other members, and
// is then promoted. It renames a damaged directory and does not delete it. It continues to use an
// intact directory, unless [Open] has returned [ErrClusterConflict] for this directory before.
// Rejoin needs the option [Cluster] or [Peers].
func Rejoin() Option { return func(c *config) { c.Rejoin = true } }

// Heal lets a member discard damaged or outdated data and rejoin automatically, as 'concord serve'
// does. A member heals at most once per day.
//
// Unlike with [Rejoin], [Open] first checks that nothing would be lost:
//   - The other voters must have a leader.
//   - They must have all committed entries that this member can still read.
func Heal() Option { return func(c *config) { c.Heal = true } }

// LeaveOnClose makes [Node.Close] remove the member from its [Cluster], so that an application can
// scale down to one copy. The next [Open] of the directory joins the cluster as a new member, and
// copies the data again. Close tries to leave for at most 15 election timeouts; [Node.Stop] reports
// a failure.
//
// The last voter does not leave. If all members stop, only its directory has the current data, and
// the others wait for it at their next start. Keep all directories in that case. A member that
// crashes does not leave either.
func LeaveOnClose() Option { return func(c *config) { c.LeaveOnClose = true } }

// KeepData resolves a conflict between two clusters that have the same name and secret. It declares
// that the data of this member is the valid data. Stop all members of the other cluster, rename
// their data directories, and open them with [Rejoin]. Without KeepData, a cluster with a single
// voter rejects writes during a conflict. This prevents clients from using two separate stores as
// if they were one.
//
// KeepData has a narrower effect in a cluster that an operator has recovered from a single member.
// It makes the member forget those members of the original cluster that it had found before this
// start and that no longer respond. If they return and have a leader, the recovered cluster rejects
// writes again.
func KeepData() Option { return func(c *config) { c.KeepData = true } }

// ServeConflict makes [Open] return a member instead of the error [ErrClusterConflict]. This member
// serves reads, rejects writes, and reports the conflict in its health conditions.
func ServeConflict() Option { return func(c *config) { c.ServeConflict = true } }

// Peers forms a cluster from a fixed list of members. own is the address to listen
// on (HOST:PORT). all maps the name of every member, including this one, to its
// peer address. Every member needs the same map.
func Peers(own string, all map[string]string) Option {
	return func(c *config) { c.WantsPeers, c.PeerAddr, c.Peers = true, own, all }
}

// PeerListener makes the member accept peer connections on l, instead of on the address from
// [Peers] or [Listen]. The member closes l.
//
// The member may later need a new listener, for example after it has renamed a damaged data
// directory. By default, it listens on the address of l again. To supply the listener yourself,
// give l the method "Again() (net.Listener, error)".
func PeerListener(l net.Listener) Option { return func(c *config) { c.PeerListener = l } }

// PeerTLS sets the TLS configuration for all connections between members. All members need it.
//
// server is for incoming connections. It must define which client certificates are
// accepted.
//
// client runs for every outgoing connection, so it can return renewed certificates. An empty
// ServerName defaults to the host name of the peer's address.
func PeerTLS(server *tls.Config, client func() *tls.Config) Option {
	return func(c *config) { c.PeerTLS = member.TLSConfig{Server: server, Client: client} }
}

// ClusterToken sets the equivalent of etcd's initial-cluster-token for members that use [Peers].
// Members with different tokens do not form a cluster together. The default is empty.
func ClusterToken(token string) Option { return func(c *config) { c.Token = token } }

// OperatorManaged disables autopilot for a member that uses [Peers]. As in etcd, an operator then
// adds, promotes and removes members.
//
// The member never adds itself to an existing cluster, and stops when it is removed. It connects to
// the addresses in the cluster's member list, not to those in [Peers].
func OperatorManaged() Option { return func(c *config) { c.OperatorManaged = true } }

// JoinExisting starts a member that an operator has added with [Admin].AddMember, like etcd's
// initial-cluster-state "existing". It implies [OperatorManaged], and has no effect on a member
// that has data.
//
// [Open] asks the other [Peers] to look up this member by its peer address. It fails if none of
// them knows the member, or if the member was started before.
func JoinExisting() Option {
	return func(c *config) { c.OperatorManaged, c.JoinExisting = true, true }
}

// ClusterOption configures how a member discovers its [Cluster].
type ClusterOption func(*clusterConfig)

type clusterConfig member.ClusterConfig

// Size sets the number of members that form a new cluster; default 3. All members need the same
// value. n must be more than half the number of Concord processes that start with an empty data
// directory. Otherwise these processes could form two separate clusters.
//
// Size does not limit the voters. A cluster that one to four members have formed grows to three
// voters when more members join; [Settings].Voters has the rule. A closed voter keeps its vote
// unless a learner takes it. To run fewer members later, use [LeaveOnClose].
func Size(n int) ClusterOption { return func(c *clusterConfig) { c.Size = n } }

// Join adds the peer addresses of members of this cluster (HOST or HOST:PORT, default port 2380).
// One reachable address is sufficient. The list can contain the member's own address.
func Join(addrs ...string) ClusterOption {
	return func(c *clusterConfig) { c.SeedAddrs = append(c.SeedAddrs, addrs...) }
}

// JoinDNS adds DNS names that resolve to members of this cluster. A name can have A or AAAA
// records, as a headless service of Kubernetes does. Write such a name as NAME or NAME:PORT; the
// default port is 2380. A name can also have SRV records (_concord-peer._tcp.NAME).
func JoinDNS(names ...string) ClusterOption {
	return func(c *clusterConfig) { c.SeedDNS = append(c.SeedDNS, names...) }
}

// JoinFile adds a file with one peer address per line, as for [Join]. The member reads the
// file again when it changes.
func JoinFile(path string) ClusterOption { return func(c *clusterConfig) { c.SeedFile = path } }

// Listen sets the address on which the member listens for other members. The default is :2380, or
// the next free port if that one is in use.
//
// The optional arguments are the addresses at which other members reach this member. They default
// to the addresses of all interfaces.
func Listen(addr string, advertise ...string) ClusterOption {
	return func(c *clusterConfig) { c.Listen, c.Advertise = addr, advertise }
}

// Gossip sets the address for gossip over TCP and UDP. The default is port 7946, or another
// free port, on the addresses of [Listen].
func Gossip(addr string) ClusterOption { return func(c *clusterConfig) { c.Gossip = addr } }

// JoinOnly prevents a member without data from forming a new cluster. The member waits until it
// finds the existing cluster. Members that have lost their disks therefore never start a new, empty
// cluster.
func JoinOnly() ClusterOption { return func(c *clusterConfig) { c.JoinOnly = true } }

// NoMulticast disables discovery by multicast.
func NoMulticast() ClusterOption { return func(c *clusterConfig) { c.NoMulticast = true } }

// ListenFirst sets how long a new member searches for an existing cluster with the same name before
// it forms a new cluster. The default is 3s. The option applies to a cluster of [Size] 1.
func ListenFirst(d time.Duration) ClusterOption {
	return func(c *clusterConfig) { c.ListenFirst = d }
}

// DNSConfig configures the DNS server of a member. Only Addr is required.
type DNSConfig struct {
	// Addr is the address for UDP and TCP, such as 127.0.0.1:8600. Port 0 selects a free port.
	Addr string
	// Domains contains the domains for which the server responds; default concord.
	Domains []string
	// Allow lists the networks from which clients may send DNS queries; default: loopback and
	// private networks.
	Allow []netip.Prefix
	// Rate is the maximum number of UDP responses per second to one client network. 0 means the
	// default, and a negative number means no limit.
	Rate int
	// TTL is the time for which resolvers may cache a response; default 0.
	TTL time.Duration
	// Datacenter is the optional label before the domain, as in web.service.dc1.consul; default
	// dc1.
	Datacenter string
}

// Check returns an error if the configuration is invalid.
func (d DNSConfig) Check() error { return d.internal().Check() }

func (d DNSConfig) internal() *dnsapi.Config {
	return &dnsapi.Config{Addr: d.Addr, Domains: d.Domains, Allow: d.Allow, Rate: d.Rate, TTL: d.TTL, Datacenter: d.Datacenter}
}

// DNS starts a DNS server that resolves the names of services and members, such as
// web.service.concord. DNS has no authentication: each allowed client can resolve all services. If
// the port is in use, the member logs a warning and runs without a DNS server, see [Node.DNSAddr].
func DNS(d DNSConfig) Option { return func(c *config) { c.registry.SetDNS(d.internal()) } }

// NoHealthChecks prevents this member from running the health checks of services. The other members
// then run all checks.
func NoHealthChecks() Option { return func(c *config) { c.registry.NoChecks = true } }

// ExcludeFromHealthChecks adds addresses of this program, as HOST:PORT, to which health checks must
// not connect. The addresses in the member list, and the addresses for gossip and DNS, are always
// excluded.
func ExcludeFromHealthChecks(addrs ...string) Option {
	return func(c *config) { c.registry.Excluded = append(c.registry.Excluded, addrs...) }
}
