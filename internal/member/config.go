package member

import (
	"cmp"
	"crypto/tls"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Config configures a member. The zero value of each field is its default. The options of package
// concord document the fields.
type Config struct {
	Dir             string
	Name            string
	ClientAddrs     []string
	Heartbeat       time.Duration
	ElectionTimeout time.Duration
	Limits          kv.Limits
	SnapshotBytes   int64
	Rejoin          bool
	Heal            bool
	KeepData        bool
	LeaveOnClose    bool
	ServeConflict   bool
	History         bool
	Compaction      *Compaction // nil: the cluster settings apply
	CompileSchema   kv.SchemaCompiler
	PeerTLS         TLSConfig
	RegistryPrefix  string // see [RegistryHost.HasRegistryKeys]

	// The place of the member in its cluster.
	Zone      string
	NeverVote bool

	// Observability.
	Logger       *slog.Logger
	Observers    []observe.Observer
	OnWaiting    func(reason string) // may be nil
	SlowRequests time.Duration

	// Memory, in bytes.
	MemoryLimit int64

	// A cluster that discovers its members.
	Cluster ClusterConfig

	// A cluster with a fixed list of members.
	WantsPeers      bool // a list was requested, even if Peers is nil
	PeerAddr        string
	Peers           map[string]string
	PeerListener    net.Listener
	Token           string
	OperatorManaged bool
	JoinExisting    bool

	Host  Host
	Hooks Hooks

	newDiscovery func(discovery.Config) (*discovery.Discovery, error) // set by SetClusterName
}

// TLSConfig configures TLS between members. The zero value means that the cluster secret is used,
// or no TLS if there is none.
type TLSConfig struct {
	Server *tls.Config
	Client func() *tls.Config
}

// ClusterConfig configures how a member discovers the other members of its cluster. If Name is
// empty, the member does not search for them.
type ClusterConfig struct {
	Name       string // see [Config.SetClusterName]
	Size       int
	Secret     string
	SecretFile string

	Listen      string
	Advertise   []string
	Gossip      string
	SeedAddrs   []string
	SeedDNS     []string
	SeedFile    string
	NoMulticast bool
	JoinOnly    bool
	ListenFirst time.Duration
}

// Hooks replace parts of a member in tests.
type Hooks struct {
	testhooks.Environment
	// Advertise, if not nil, is called instead of [discovery.Advertise] to choose the addresses
	// that the member announces.
	Advertise func(addr string) ([]string, error)
	// Heap returns how many bytes of memory the process uses for anything other than the replicated
	// state.
	Heap func() int64
	// Level, if not 0, replaces [machine.ProgramLevel], the highest feature level of this program.
	Level uint32
	// Version, if not empty, replaces the constant Version.
	Version string
	// InitialLevel, if not 0, makes a new cluster form at this feature level, as with an old
	// release.
	InitialLevel uint32
	// WrapMachine lets a test replace the state machine by one that computes wrong results.
	WrapMachine func(replica.Machine) replica.Machine
	// WrapTransport lets a test observe the messages that the replica sends.
	WrapTransport func(replica.Transport) replica.Transport
	// SegmentSize, if not 0, replaces the maximum size in bytes of a file of the log.
	SegmentSize int64
	// SecretPoll replaces the constant secretPoll in tests.
	SecretPoll time.Duration
}

const (
	defaultSize = 3  // members that form a cluster
	maxSize     = 99 // the maximum number of members that form a cluster
)

func (c *Config) level() uint32 { return cmp.Or(c.Hooks.Level, machine.ProgramLevel) }

// servingLevel returns the feature level from which the member serves clients.
func (c *Config) servingLevel() uint32 { return min(machine.ServingLevel, c.level()) }

func (c *Config) version() string { return cmp.Or(c.Hooks.Version, Version) }

// hasDoctor reports whether the member diagnoses itself. It cannot on a simulated disk or network.
func (c *Config) hasDoctor() bool { return c.Hooks.Files == vfs.OS() && c.Hooks.Dial == nil }

// hasPeers reports whether the cluster has other members, or can get other members later.
func (c *Config) hasPeers() bool { return c.Peers != nil || c.Cluster.Name != "" }

// validate sets defaults and returns an error if the configuration is invalid.
func (c *Config) validate() error {
	if c.Dir == "" {
		return kv.Errorf(kv.InvalidArgument, "missing data directory")
	}
	if c.Name == "" && c.Cluster.Name == "" {
		c.Name = "n1"
	}
	c.Heartbeat = cmp.Or(c.Heartbeat, 100*time.Millisecond)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, max(time.Second, 10*c.Heartbeat))
	if c.Heartbeat < time.Millisecond {
		return kv.Errorf(kv.InvalidArgument, "invalid heartbeat interval %v: must be at least 1ms", c.Heartbeat)
	}
	if c.ElectionTimeout < 5*c.Heartbeat {
		return kv.Errorf(kv.InvalidArgument, "invalid election timeout %v: must be at least five heartbeat intervals of %v",
			c.ElectionTimeout, c.Heartbeat)
	}
	c.Limits = c.Limits.WithDefaults()
	if c.Limits.KeyBytes < 1 || c.Limits.KeyBytes > 64<<10 {
		return kv.Errorf(kv.InvalidArgument, "invalid maximum key size of %d bytes: must be 1 to 65536", c.Limits.KeyBytes)
	}
	if c.Limits.Depth < 1 || c.Limits.Depth > machine.MaxDepth {
		return kv.Errorf(kv.InvalidArgument, "invalid maximum nesting depth %d of transactions: must be 1 to %d",
			c.Limits.Depth, machine.MaxDepth)
	}
	if c.MemoryLimit != 0 && c.MemoryLimit < memlimit.Min {
		return kv.Errorf(kv.InvalidArgument, "invalid memory limit of %d bytes: must be at least %d MiB, or 0 for no limit",
			c.MemoryLimit, memlimit.Min>>20)
	}
	if err := c.checkSingleStore(); err != nil {
		return err
	}
	if err := validatePlacement(c); err != nil {
		return err
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Hooks.Files == nil {
		c.Hooks.Files = vfs.OS()
	}
	c.resolvePaths()
	if err := c.validateCluster(); err != nil {
		return err
	}
	return c.validatePeers()
}

// resolvePaths makes all paths absolute, because the program can change its working directory while
// the member runs.
func (c *Config) resolvePaths() {
	if c.Hooks.Files == vfs.OS() { // a simulated disk has no working directory
		c.Dir = posix.AbsPath(c.Dir)
	}
	c.Cluster.SecretFile = posix.AbsPath(c.Cluster.SecretFile)
	c.Cluster.SeedFile = posix.AbsPath(c.Cluster.SeedFile)
}

// checkSingleStore returns an error if the member would run alone although an option asks for a
// cluster. Each copy of a program would otherwise get a store of its own, and all copies could hold
// the same lock.
func (c *Config) checkSingleStore() error {
	var option string
	switch {
	case c.hasPeers():
		return nil
	case c.newDiscovery != nil:
		return kv.Errorf(kv.InvalidArgument, "the cluster name is empty: use one name on all members, "+
			"or omit the option Cluster for a store of one process")
	case c.WantsPeers || c.PeerAddr != "":
		return kv.Errorf(kv.InvalidArgument, "the list of peers is empty: list all members, "+
			"or omit the option Peers for a store of one process")
	case c.Cluster.Secret != "":
		option = "Secret"
	case c.Cluster.SecretFile != "":
		option = "SecretFile"
	case c.PeerListener != nil:
		option = "PeerListener"
	case c.PeerTLS.Server != nil || c.PeerTLS.Client != nil:
		option = "PeerTLS"
	case c.Token != "":
		option = "ClusterToken"
	case c.JoinExisting:
		option = "JoinExisting"
	default:
		return nil
	}
	return kv.Errorf(kv.InvalidArgument, "the option %s needs other members: set a cluster name or a list of peers, "+
		"or omit the option for a store of one process", option)
}

func (c *Config) validateCluster() error {
	g := &c.Cluster
	if g.Secret != "" && g.SecretFile != "" {
		return kv.Errorf(kv.InvalidArgument, "both a secret and a secret file are set: use one of them")
	}
	hasSecret := g.Secret != "" || g.SecretFile != ""
	if g.Name == "" {
		return nil
	}
	g.Size = cmp.Or(g.Size, defaultSize)
	switch {
	case c.Peers != nil:
		return kv.Errorf(kv.InvalidArgument, "both a cluster name and a list of peers are set: use one of them")
	case c.OperatorManaged:
		return kv.Errorf(kv.InvalidArgument, "a cluster that discovers its members cannot use manual member management: "+
			"use a list of peers instead of a cluster name")
	case !hasSecret:
		return withCause(ErrNoSecret, kv.Errorf(kv.InvalidArgument,
			"cluster %q has no secret, so any process could join it: use one secret on all members", g.Name))
	case g.Size < 1 || g.Size > maxSize:
		return kv.Errorf(kv.InvalidArgument, "invalid cluster size %d: must be 1 to %d, 3 or 5 are recommended", g.Size, maxSize)
	case strings.ContainsFunc(g.Name, isForbiddenInName) || len(g.Name) > 100:
		return kv.Errorf(kv.InvalidArgument, "invalid cluster name %q: must be at most 100 letters, digits and dashes", g.Name)
	}
	for _, addr := range g.Advertise {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return kv.Errorf(kv.InvalidArgument, "invalid advertised address %q: must be HOST:PORT", addr)
		}
	}
	return nil
}

// isForbiddenInName reports whether r is a space, a slash or an ASCII control character.
func isForbiddenInName(r rune) bool { return r <= ' ' || r == '/' || r == 0x7f }

func (c *Config) validatePeers() error {
	if c.LeaveOnClose && c.Cluster.Name == "" {
		return kv.Errorf(kv.InvalidArgument, "LeaveOnClose needs a cluster name, with which the member joins again at its next start")
	}
	if c.Rejoin && c.KeepData {
		return kv.Errorf(kv.InvalidArgument,
			"both Rejoin and KeepData are set: use KeepData for the member whose data is needed, "+
				"and Rejoin with empty directories for the others")
	}
	if c.Peers == nil {
		if c.Rejoin && c.Cluster.Name == "" {
			return withCause(ErrNoPeers, kv.Errorf(kv.InvalidArgument, "a member without peers cannot rejoin a cluster: restore a backup"))
		}
		return nil
	}
	if c.JoinExisting && len(c.Peers) < 2 {
		return kv.Errorf(kv.InvalidArgument, "to join an existing cluster, a member needs the addresses of the other members: "+
			"add them to the list of peers")
	}
	if _, ok := c.Peers[c.Name]; !ok {
		return kv.Errorf(kv.InvalidArgument, "member %q is missing in the list of peers: the list must contain all members, including this one",
			c.Name)
	}
	names := map[string]string{}
	for name, addr := range c.Peers {
		if _, _, err := net.SplitHostPort(addr); err != nil && !strings.HasPrefix(addr, unixPrefix) {
			return kv.Errorf(kv.InvalidArgument, "invalid address %q of peer %s: must be HOST:PORT or unix://PATH", addr, name)
		}
		if other, ok := names[addr]; ok {
			return kv.Errorf(kv.InvalidArgument, "peers %s and %s have the same address %s", other, name, addr)
		}
		names[addr] = name
	}
	if c.PeerAddr == "" && c.PeerListener == nil {
		return kv.Errorf(kv.InvalidArgument, "a list of peers is set, but no peer address for this member")
	}
	return nil
}

func validatePlacement(c *Config) error {
	switch {
	case !c.NeverVote:
	case !c.hasPeers():
		return kv.Errorf(kv.InvalidArgument, "a member that never votes needs other members: set a cluster name or a list of peers")
	case c.OperatorManaged:
		return kv.Errorf(kv.InvalidArgument,
			"a member that never votes needs the autopilot: with manual member management, add it as a learner")
	}
	return kv.CheckZone(c.Zone)
}
