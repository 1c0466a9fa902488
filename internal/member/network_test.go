package member

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// virtualTime runs a test in parallel with others, and with virtual time. The time stands still
// while a goroutine computes or accesses a file, so a busy machine causes no timeout. A loop that
// waits for a timer of a member must sleep.
func virtualTime(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, f)
}

// withTestClock makes Raft use the clock of package time. Its default clock ignores virtual time.
func withTestClock(c *Config) {
	start := time.Now()
	c.Hooks.Now = func() int64 { return start.UnixNano() + int64(time.Since(start)) }
}

// slowElections sets an election timeout that a busy machine does not miss, for tests in real time.
func slowElections() Option { return Timing(100*time.Millisecond, 5*time.Second) }

// testNetwork connects the members of a test.
type testNetwork interface {
	// newAddr returns an unused address.
	newAddr() string
	dial(ctx context.Context, addr string) (net.Conn, error)
	// attach makes a member use the network. It must be the last option.
	attach(*Config)
}

// realNetwork uses sockets on the loopback interface. It works only in real time.
type realNetwork struct{ t *testing.T }

func (n realNetwork) newAddr() string { return loopback.For(n.t) }

func (realNetwork) dial(ctx context.Context, addr string) (net.Conn, error) {
	return dialAddr(ctx, addr)
}

func (realNetwork) attach(*Config) {}

// virtualNetwork is a network in memory, for tests in virtual time.
type virtualNetwork struct {
	mem      *memnet.Network
	latency  time.Duration // in each direction
	lastPort int
}

// dialerAddr is the source address of all connections in a virtualNetwork.
const dialerAddr = "127.0.0.1:10000"

func newVirtualNetwork(latency time.Duration) *virtualNetwork {
	return &virtualNetwork{mem: memnet.New(), latency: latency, lastPort: 10000}
}

func (n *virtualNetwork) newAddr() string {
	n.lastPort++
	addr := fmt.Sprint("127.0.0.1:", n.lastPort)
	n.mem.SetRoute(dialerAddr, addr, memnet.Route{Delay: n.latency})
	return addr
}

func (n *virtualNetwork) dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.mem.Dial(ctx, dialerAddr, addr)
}

func (n *virtualNetwork) listen(addr string) net.Listener {
	return virtualListener{Listener: n.mem.Listen(addr), network: n}
}

func (n *virtualNetwork) attach(c *Config) {
	withTestClock(c)
	if c.Hooks.Dial == nil {
		c.Hooks.Dial = n.dial
	}
	if c.hasPeers() {
		c.PeerListener = n.listen(cmp.Or(c.PeerAddr, c.Cluster.Listen))
	}
	newDiscovery := c.newDiscovery
	if newDiscovery != nil {
		c.newDiscovery = func(cfg discovery.Config) (*discovery.Discovery, error) {
			cfg.Gossip.Off = true // Gossip needs real sockets.
			return newDiscovery(cfg)
		}
	}
}

// virtualListener reports a TCP address, because a member derives its default name from the port.
type virtualListener struct {
	net.Listener
	network *virtualNetwork
}

func (l virtualListener) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(l.Listener.Addr().String()))
}

// Again is called by [Config.reopenListener].
func (l virtualListener) Again() (net.Listener, error) {
	return l.network.listen(l.Addr().String()), nil
}
