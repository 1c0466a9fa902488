package search

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

// The name and the IP address of a machine contain its number.
const (
	nameFormat = "n%d"
	ipFormat   = "127.2.0.%d"
	peerPort   = ":2380"
	// seedName has the addresses of all machines, like a headless service of Kubernetes.
	seedName = "members.test"
)

// nameServer implements [discovery.Resolver] for the simulated machines.
type nameServer struct{ *cluster }

func (s nameServer) LookupNetIP(ctx context.Context, _, host string) (addrs []netip.Addr, _ error) {
	if !sleep(ctx, s.lookupTime) {
		return nil, ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.machines {
		isSeed := host == seedName && !m.state().unlisted
		if host == m.name || isSeed {
			addrs = append(addrs, netip.MustParseAddr(fmt.Sprintf(ipFormat, m.number)))
		}
	}
	if len(addrs) == 0 {
		return nil, unknownHost(host)
	}
	return addrs, nil
}

func (nameServer) LookupSRV(_ context.Context, _, _, name string) (string, []*net.SRV, error) {
	return "", nil, unknownHost(name)
}

func unknownHost(name string) error {
	return &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

// useDiscovery replaces the list of peers by a cluster name, a secret and a seed. Multicast and
// gossip are off, because they need real sockets.
func (c *cluster) useDiscovery(cfg *member.Config) {
	cfg.Cluster = member.ClusterConfig{
		Size: c.founders, Secret: "the secret of a simulated cluster", Advertise: []string{cfg.PeerAddr},
		SeedDNS: []string{seedName + peerPort}, NoMulticast: true,
	}
	cfg.Peers = nil
	cfg.PeerAddr = ""
	cfg.SetClusterName("search")
	cfg.AdaptDiscovery(func(d *discovery.Config) {
		d.Gossip.Off = true
		d.Seeds.Resolver = nameServer{c}
	})
}

// opened checks that all members of a history belong to one cluster.
func (r *raftChecker) opened(name string, id kv.ClusterID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cluster == 0 {
		r.cluster = id
	}
	if id != 0 && id != r.cluster {
		r.report.fail("%s belongs to a second cluster: %v instead of %v", name, id, r.cluster)
	}
}
