// Package discovery finds the other processes of a cluster and their addresses. It makes
// no decisions about bootstrap or membership. An announcement is only a hint: the
// transport verifies the identity of each process.
//
// Three sources run at the same time. If one fails, the failure is logged once, and the
// source is started again.
//   - Multicast: beacons on every network interface and on loopback, over IPv4 and IPv6.
//     Processes with the same cluster name and secret on one network find each other
//     without configuration.
//   - Gossip, with hashicorp/memberlist: distributes all announcements to all processes,
//     also across networks without multicast.
//   - Seed addresses from the configuration, from DNS and from a file. Each address is
//     queried for its announcement.
//
// All stored data is limited in size and expires if a process is no longer observed.
package discovery

import (
	"context"
	"crypto/cipher"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

// Config configures a Discovery. Cluster and Self are required. Multicast requires
// BeaconKey, gossip requires GossipKeys, and seed queries require Identify.
type Config struct {
	// Cluster is the cluster name: printable text of at most [MaxName] bytes.
	Cluster string
	// Self returns the current announcement of this process; Discovery sets Cluster, GossipAddr and
	// Stamp. Discovery calls it before each transmission, from one goroutine at a time. Self must
	// not call methods of Discovery.
	Self func() Announcement
	// Handler is notified when discovery finds another process or detects a [Conflict]. It may be
	// nil.
	Handler Handler
	// BeaconKey encrypts and decrypts the multicast packets with which processes find each other.
	// If it is nil, multicast is off.
	BeaconKey cipher.AEAD
	// GossipKeys are the gossip keys, 32 bytes each. The first one encrypts, and all of them
	// decrypt. If there are none, gossip is off. See [Discovery.SetGossipKeys].
	GossipKeys [][]byte
	// Multicast configures the beacons.
	Multicast Multicast
	// Gossip configures the gossip address.
	Gossip Gossip
	// Seeds configures discovery through known peer addresses. It works only if [Config.Identify]
	// is set.
	Seeds Seeds
	// Identify asks the process at peerAddr to describe itself, over an authenticated connection.
	// It is called concurrently, with [Seeds.Timeout], and must return when ctx ends.
	Identify func(ctx context.Context, peerAddr string) (Announcement, error)
	// Logger receives a message when a failure starts, changes or ends. The default discards all
	// messages.
	Logger *slog.Logger
}

// Multicast configures how processes find each other with UDP multicast packets. The zero value
// uses the default multicast groups and port on every active network interface.
type Multicast struct {
	// Off disables multicast.
	Off bool
	// IPv4 and IPv6 are the multicast groups. If one is invalid (the zero value), the default is
	// used: [DefaultIPv4] or [DefaultIPv6].
	IPv4, IPv6 netip.Addr
	// Port is the UDP port; 0 means [DefaultMulticastPort].
	Port int
}

// Gossip configures the gossip address. The zero value uses the default port on all addresses.
type Gossip struct {
	// Off disables gossip.
	Off bool
	// Addr is the listen address for TCP and UDP, as HOST:PORT. HOST is an IP address; empty means
	// all addresses. Port 0 selects a free port. If Addr is empty, the port is [DefaultGossipPort],
	// or a free port if that one is in use.
	Addr string
	// Host is the IP address to listen on if Addr is empty. The default is all addresses.
	Host string
	// Advertise is the IP:PORT at which other processes reach this one. If it is empty, the first
	// result of [Advertise] for the listen address is used.
	Advertise string
	// Timeout limits an exchange of all announcements with another process; default 5 s.
	Timeout time.Duration
}

// Seeds configures the seed addresses that are queried for other processes.
type Seeds struct {
	// Addrs are peer addresses, as HOST or HOST:PORT. The default port is [DefaultPeerPort]. If a
	// host has several addresses, all are queried.
	Addrs []string
	// DNS are names to resolve:
	//   - _service._proto.NAME: SRV records
	//   - NAME:PORT: A and AAAA records
	//   - NAME: the SRV records of _concord-peer._tcp.NAME, or else A and AAAA records with
	//     [DefaultPeerPort]
	DNS []string
	// File is the path of a file with one address per line, in the format of Addrs. A # starts a
	// comment. The file may be missing. It is read again before each round of queries.
	File string
	// Resolver resolves names; default [net.DefaultResolver].
	Resolver Resolver
	// Timeout limits the query of one address; default 5 s. It does not apply to lookups.
	Timeout time.Duration
}

// Resolver resolves seed addresses. [*net.Resolver] implements it.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
	LookupSRV(ctx context.Context, service, proto, name string) (cname string, addrs []*net.SRV, err error)
}

// Defaults.
const (
	// DefaultPeerPort is the port for seed addresses that do not contain a port.
	DefaultPeerPort = 2380
	// DefaultGossipPort is the default port for gossip, the same as in memberlist.
	DefaultGossipPort = 7946
	// DefaultMulticastPort is the UDP port of beacons.
	DefaultMulticastPort = 2384
	// DefaultIPv4 is the IPv4 multicast group. It is in the organization-local scope for private
	// use (RFC 2365, section 6.2). Packets are sent to it with a time to live of 1, so they stay on
	// the local network.
	DefaultIPv4 = "239.192.67.78"
	// DefaultIPv6 is the IPv6 multicast group: link-local, and transient, so that it needs no
	// registration (RFC 4291, section 2.7).
	DefaultIPv6 = "ff12::434e:4344"
)

// Handler receives the results of discovery. Its methods are called one at a time and may
// block. If a call is slow, changes in the meantime are combined: the next calls report
// only the latest state.
type Handler interface {
	// ProcessFound is called when another process of the cluster is new or has changed its
	// announcement. It is not called when a process disappears.
	ProcessFound(Process)
	// ConflictFound is called for each new conflict. It is called again for the same conflict only
	// after that conflict was not observed for ten minutes.
	ConflictFound(Conflict)
	// ForeignFound is called for each new process of another cluster. It is called again for the
	// same process only after that process was not observed for ten minutes.
	ForeignFound(ForeignProcess)
}

// SourceSeeds is the value of [Process.Source] for a process that was queried at a seed
// address. Process.From is that address.
const SourceSeeds = "seeds"

// Process is another process of the cluster, as last observed.
type Process struct {
	Announcement
	// Source is how the announcement was received: multicast4, multicast6, gossip or seeds.
	Source string
	// From is the address of the sender, or the seed address that was queried. It is empty if
	// another process has relayed the announcement.
	From string
	// LastSeen is when the process was last observed by any discovery method, such as multicast or
	// gossip.
	LastSeen time.Time
}

// Conflict describes two processes that cannot be members of the same cluster.
type Conflict struct {
	Kind ConflictKind
	// A and B are what the two conflicting processes publish about themselves. If the local process
	// is one of the two, A describes the local process.
	A, B Announcement
}

// ConflictKind is the reason for a conflict.
type ConflictKind string

const (
	// TwoClusters means that the two processes of a [Conflict] have the same cluster name and
	// secret, but belong to different clusters. Clusters cannot be merged.
	TwoClusters ConflictKind = "two clusters with the same name and secret"
	// DuplicateID means that the process in [Conflict.B] has the same ID as this process. The two
	// processes run on the same data directory, or on copies of it.
	DuplicateID ConflictKind = "two processes with the same ID"
)

// ForeignProcess is a process that does not belong to this cluster.
type ForeignProcess struct {
	// Cluster is the cluster name that the process publishes.
	Cluster string
	Reason  ForeignReason
	// Addr is the address at which the process was observed.
	Addr     string
	Source   string
	LastSeen time.Time
}

// ForeignReason is the reason why a process does not belong to this cluster.
type ForeignReason string

const (
	// OtherCluster means that the process has another cluster name.
	OtherCluster ForeignReason = "another cluster name"
	// OtherSecret means that the process has the same cluster name, but another cluster secret.
	OtherSecret ForeignReason = "the same cluster name, another secret"
)

// Problem is a current failure of multicast, gossip or seed queries.
type Problem struct {
	Source string
	// Target is the address, name, file or interface that fails; empty if the failure affects the
	// whole Source.
	Target string
	Err    error
	Since  time.Time
}

// Discovery finds the other processes of one cluster. All methods may be called concurrently.
type Discovery struct {
	cfg      Config
	sources  []source
	registry *registry
	problems *problems
	keyring  *memberlist.Keyring // nil if gossip is off
}

// source is one way to find other processes, for example gossip.
type source interface {
	name() string
	// run searches for processes until ctx ends. If it returns an error, it is called again after a
	// delay.
	run(ctx context.Context) error
}

// New returns a Discovery, or an error if cfg is invalid. The search starts with Run.
func New(cfg Config) (*Discovery, error) {
	if cfg.Cluster == "" || !isPrintable(cfg.Cluster) {
		return nil, fmt.Errorf("invalid cluster name %q: must be 1 to %d bytes of printable text", cfg.Cluster, MaxName)
	}
	if cfg.Self == nil {
		return nil, errors.New("discovery: Config.Self is required")
	}
	return newDiscovery(cfg, multicastSources, gossipSources, seedSources)
}

// newDiscovery creates a Discovery. Each function argument sets up one way to find other processes,
// such as multicast.
func newDiscovery(cfg Config, kinds ...func(*Discovery) ([]source, error)) (*Discovery, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	d := &Discovery{cfg: cfg, problems: newProblems(cfg.Logger)}
	d.registry = newRegistry(cfg, func(err error) { d.problems.report("self", "", err) })
	for _, create := range kinds {
		sources, err := create(d)
		if err != nil {
			return nil, err
		}
		d.sources = append(d.sources, sources...)
	}
	return d, nil
}

// Run searches for processes until ctx ends. It returns nil after all its goroutines have ended.
// This takes up to 0.3 s, because gossip first tells the other processes that this one is leaving.
// Run may be called once.
func (d *Discovery) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, s := range d.sources {
		wg.Go(func() { d.runSource(ctx, s) })
	}
	wg.Go(func() { d.registry.dispatch(ctx) })
	wg.Wait()
	return nil
}

// The minimum and maximum delay before a failed discovery method, such as gossip, is restarted.
// Each failure doubles the delay.
const (
	firstRetry = time.Second
	lastRetry  = 30 * time.Second
)

func (d *Discovery) runSource(ctx context.Context, s source) {
	for pause := firstRetry; ctx.Err() == nil; pause = backoff.Next(pause, firstRetry, lastRetry) {
		began := time.Now()
		err := s.run(ctx)
		if ctx.Err() != nil {
			return
		}
		d.problems.report(s.name(), "", err)
		if time.Since(began) > lastRetry {
			pause = firstRetry
		}
		select {
		case <-ctx.Done():
		case <-time.After(jitter(pause)):
		}
	}
}

// Announce sends the current result of [Config.Self] to all processes immediately. It
// does not wait for the transmission.
func (d *Discovery) Announce() { d.registry.announce() }

// Self returns the current announcement of this process, including the fields that
// Discovery sets. It is the response to a [Config.Identify] request of another process.
func (d *Discovery) Self() Announcement {
	a, _ := d.registry.current()
	return a
}

// Processes returns the other processes of the cluster that were observed in the last ten
// minutes, ordered by ID.
func (d *Discovery) Processes() []Process { return d.registry.listProcesses() }

// Foreign returns the processes of other clusters that were observed in the last ten
// minutes, ordered by cluster name and address.
func (d *Discovery) Foreign() []ForeignProcess { return d.registry.listForeign() }

// Problems returns the current failures of multicast, gossip and seed queries, sorted by
// [Problem.Source] and [Problem.Target].
func (d *Discovery) Problems() []Problem { return d.problems.list() }

// GossipAddr returns the gossip address of this process, as IP:PORT; empty if it does not gossip.
func (d *Discovery) GossipAddr() string { return d.registry.gossipAddr() }

var errInvalidSeed = errors.New("a line of the file is neither HOST nor HOST:PORT")

// BrokenSources returns the failures of the seed file, and of the names in [Seeds.DNS]. It omits
// single seeds, which also fail if their member has stopped or was replaced.
func (d *Discovery) BrokenSources() (broken []Problem) {
	for _, p := range d.Problems() {
		if p.Source != SourceSeeds || p.Target == "" {
			continue
		}
		if p.Target == d.cfg.Seeds.File || slices.Contains(d.cfg.Seeds.DNS, p.Target) {
			broken = append(broken, p)
		} else if _, _, err := parseSeed(p.Target); err != nil {
			p.Target, p.Err = d.cfg.Seeds.File, errInvalidSeed // a wrong file can contain a secret
			broken = append(broken, p)
		}
	}
	return broken
}
