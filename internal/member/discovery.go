package member

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// peerDiscovery finds the other processes of a cluster by the cluster name. It does not verify what
// it finds, because the transport authenticates each process when it connects. A nil *peerDiscovery
// finds nothing.
type peerDiscovery struct {
	*discovery.Discovery
	log  *slog.Logger
	self atomic.Pointer[discovery.Announcement]
	// found is called with the addresses of each new process and of each process whose addresses
	// have changed.
	found func(addrs ...string)
	// copied is a callback that runs if another process announces this member's ID. This happens if
	// the data directory of this member was copied.
	copied func(discovery.Announcement)

	mu      sync.Mutex
	changed chan struct{} // closed and replaced when found is called
}

var _ discovery.Handler = (*peerDiscovery)(nil)

// SetClusterName makes the member discover the other members of the cluster with this name. Only
// this method refers to the gossip code, so the linker omits that code if a program does not call
// it.
func (c *Config) SetClusterName(name string) {
	c.Cluster.Name = name
	c.newDiscovery = discovery.New
}

func (n *Node) startDiscovery(id memberfile.File, listen net.Addr, h *peerHandler) error {
	g := &n.cfg.Cluster
	if len(g.Advertise) == 0 {
		addrs, err := n.wildcards.replace(listen.String())
		if err != nil {
			return fmt.Errorf("cannot find the addresses of this machine: %w; set the address at which other members reach this member", err)
		}
		g.Advertise = addrs
	}
	d := &peerDiscovery{log: n.log, changed: make(chan struct{}), found: h.addBootstrapAddrs}
	d.copied = func(a discovery.Announcement) {
		if !h.inOtherHistory(a.PeerAddrs) { // this exchange of cards also finds a running clone
			n.conflicts.expectClone(a.PeerAddrs)
		}
	}
	d.self.Store(&discovery.Announcement{
		ClusterID: id.ClusterID, ID: id.ID, Name: n.cfg.Name, PeerAddrs: g.Advertise,
		ClientAddrs: n.cfg.ClientAddrs, Incarnation: id.StartCount, Version: Version,
	})
	cfg := n.discoveryConfig()
	cfg.Self = func() discovery.Announcement { return *d.self.Load() }
	cfg.Handler = d
	cfg.Gossip = discovery.Gossip{Addr: g.Gossip, Timeout: peercall.Timeout(n.cfg.ElectionTimeout)}
	if addr, ok := listen.(*net.TCPAddr); ok && !addr.IP.IsUnspecified() {
		cfg.Gossip.Host = addr.IP.String() // do not open a port on other addresses than the peer port
	}
	var err error
	if d.Discovery, err = n.cfg.newDiscovery(cfg); err != nil {
		return kv.Errorf(kv.InvalidArgument, "%w", err)
	}
	n.discovery = d
	h.discovery.Store(d)
	n.background("discovery", func(ctx context.Context) { _ = d.Run(ctx) }) // Run returns no error
	return nil
}

func (n *Node) discoveryConfig() discovery.Config {
	g := &n.cfg.Cluster
	cfg := discovery.Config{
		Cluster: g.Name, Multicast: discovery.Multicast{Off: g.NoMulticast},
		Seeds:    discovery.Seeds{Addrs: g.SeedAddrs, DNS: g.SeedDNS, File: g.SeedFile, Timeout: peercall.Timeout(n.cfg.ElectionTimeout)},
		Identify: n.identifySeed, Logger: n.log,
	}
	if n.keys != nil {
		cfg.BeaconKey = n.keys.Beacon()
		cfg.GossipKeys = n.keys.Gossip()
	}
	return cfg
}

// identifySeed asks a seed for its announcement. A process opens its port shortly before it has an
// announcement, and must not count as absent during that time.
func (n *Node) identifySeed(ctx context.Context, addr string) (discovery.Announcement, error) {
	a, err := n.identify(ctx, addr)
	if !isStarting(err) {
		return a, err
	}
	select {
	case <-ctx.Done():
		return a, err
	case <-time.After(peercall.Unit(n.cfg.ElectionTimeout) / 2):
		return n.identify(ctx, addr)
	}
}

func (n *Node) identify(ctx context.Context, addr string) (a discovery.Announcement, err error) {
	response, err := n.transport.Call(ctx, addr, []byte{callIdentify})
	if err != nil {
		return a, err
	}
	if err := json.Unmarshal(response, &a); err != nil {
		return a, fmt.Errorf("decode the response of %s: %w", addr, err)
	}
	return a, nil
}

func (d *peerDiscovery) ProcessFound(p discovery.Process) {
	d.found(addrsOf(p)...)
	d.mu.Lock()
	defer d.mu.Unlock()
	close(d.changed)
	d.changed = make(chan struct{})
}

func (d *peerDiscovery) ConflictFound(c discovery.Conflict) {
	switch {
	case c.Kind == discovery.DuplicateID:
		d.copied(c.B)
	case d.self.Load().ClusterID == 0: // otherwise the bootstrap queries report the conflict
		d.log.Error("found two clusters with the same name and secret, and may join either; "+resolveConflict,
			"cluster", kv.ClusterID(c.A.ClusterID), "other", kv.ClusterID(c.B.ClusterID), "members", []string{c.A.Name, c.B.Name})
	}
}

func (d *peerDiscovery) ForeignFound(p discovery.ForeignProcess) {
	level := slog.LevelInfo
	if p.Reason == discovery.OtherSecret {
		level = slog.LevelWarn
	}
	d.log.Log(context.Background(), level, logged.Stranger,
		"its-cluster", p.Cluster, "reason", p.Reason, "address", p.Addr, "source", p.Source)
}

// announcementLife is how long an announcement shows that its process runs. A member sends a beacon
// about every ten seconds.
const announcementLife = 15 * time.Second

// whyClusterMayExist returns why discovery cannot rule out that the cluster exists, or "".
func (d *peerDiscovery) whyClusterMayExist() string {
	if d == nil {
		return ""
	}
	// The seeds come first, because a seed adds its process before it counts as tried.
	if seeds := d.UntriedSeeds(); len(seeds) > 0 {
		return "still trying " + strings.Join(seeds, ", ")
	}
	for _, p := range d.Processes() {
		if p.ClusterID != 0 && time.Since(p.LastSeen) < announcementLife {
			return fmt.Sprintf("member %q at %s belongs to cluster %v", p.Name, strings.Join(p.PeerAddrs, ", "), kv.ClusterID(p.ClusterID))
		}
	}
	return ""
}

func (d *peerDiscovery) announcement() ([]byte, error) {
	if d == nil {
		return nil, errStarting
	}
	return json.Marshal(d.Self())
}

func (d *peerDiscovery) setCluster(id uint64) {
	if d == nil {
		return
	}
	a := *d.self.Load()
	a.ClusterID = id
	d.self.Store(&a)
	d.Announce()
}

func (d *peerDiscovery) setAddrs(peer, client []string) {
	if d == nil {
		return
	}
	a := *d.self.Load()
	a.PeerAddrs = peer
	a.ClientAddrs = client
	d.self.Store(&a)
	d.Announce()
}

// unlistedAddrs returns the addresses of the discovered processes that already belong to some
// cluster, but are not in the given member list.
func (d *peerDiscovery) unlistedAddrs(members []kv.Member) (addrs []string) {
	if d == nil {
		return nil
	}
	for _, p := range d.Processes() {
		if p.ClusterID != 0 && !slices.ContainsFunc(members, func(m kv.Member) bool { return uint64(m.ID) == p.ID }) {
			addrs = append(addrs, addrsOf(p)...)
		}
	}
	return addrs
}

func (d *peerDiscovery) addrs() (addrs []string) {
	if d == nil {
		return nil
	}
	for _, p := range d.Processes() {
		addrs = append(addrs, addrsOf(p)...)
	}
	return addrs
}

// memberAddrs returns the addresses at which discovery has found a member of this cluster, or nil.
func (d *peerDiscovery) memberAddrs(id kv.MemberID) []string {
	if d == nil {
		return nil
	}
	all := d.Processes()
	i := slices.IndexFunc(all, func(p discovery.Process) bool { return kv.MemberID(p.ID) == id })
	if i < 0 || all[i].ClusterID != d.self.Load().ClusterID {
		return nil
	}
	return addrsOf(all[i])
}

// addrsOf returns the addresses that the process p publishes, and the address at which p has
// responded. These addresses differ if p is behind NAT.
func addrsOf(p discovery.Process) []string {
	if p.Source != discovery.SourceSeeds || slices.Contains(p.PeerAddrs, p.From) {
		return p.PeerAddrs
	}
	return append(slices.Clip(p.PeerAddrs), p.From)
}

// nextFound returns a channel that is closed when discovery finds the next process. It is nil
// without discovery.
func (d *peerDiscovery) nextFound() <-chan struct{} {
	if d == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changed
}
