package member

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// uplinkNetwork lets each member dial from its own address, so that its links can be limited.
type uplinkNetwork struct{ *virtualNetwork }

func (n uplinkNetwork) attach(c *Config) {
	from := c.PeerAddr
	c.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return n.mem.Dial(ctx, from, addr) }
	n.virtualNetwork.attach(c)
}

// withSlowUplinks runs three members, of which member 0 leads. The given members send at most rate
// bytes per second on each link.
func withSlowUplinks(t *testing.T, slow []int, rate int64, test func(*testing.T, *testCluster)) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		n := uplinkNetwork{newVirtualNetwork(0)}
		c := newTestClusterOn(t, n, 3)
		c.openAll()
		c.lead(0)
		time.Sleep(15 * time.Second)
		limit := func(rate int64) {
			for _, from := range slow {
				for _, to := range c.peers {
					n.mem.SetBandwidth(c.peers[c.name(from)], to, rate)
				}
			}
		}
		limit(rate)
		defer limit(0)
		test(t, c)
	})
}

func TestLeaderWithSlowUplink(t *testing.T) {
	for _, rate := range []int64{10 << 10, 30 << 10, 100 << 10} {
		t.Run(fmt.Sprint(rate>>10, "KiB"), func(t *testing.T) {
			withSlowUplinks(t, []int{0}, rate, func(t *testing.T, c *testCluster) {
				var group sync.WaitGroup
				defer group.Wait()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				group.Go(func() { _, _ = c.nodes[0].Put(ctx, "large", strings.Repeat("x", 1<<20)) })
				time.Sleep(100 * time.Millisecond)
				began := time.Now()
				c.put(1, "small")
				if took := time.Since(began); took > 10*time.Second {
					t.Errorf("a write through a healthy follower took %v, want at most ten election timeouts", took)
				}
			})
		})
	}
}

// If all links are slow, the cluster tries one other leader, and keeps it.
func TestSlowNetworkKeepsItsLeader(t *testing.T) {
	withSlowUplinks(t, []int{0, 1, 2}, 100<<10, func(t *testing.T, c *testCluster) {
		var terms []uint64
		for i := range 4 {
			n, key := c.nodes[i%3], fmt.Sprint("large", i)
			_, _ = n.Put(t.Context(), key, strings.Repeat("x", 1<<20)) // can outlast the time limit of a request
			c.waitFor(func() error { _, err := n.Get(t.Context(), key, kv.Eventual); return err })
			terms = append(terms, n.replica.Term())
		}
		if terms[0] != terms[3] {
			t.Errorf("the terms after the writes are %v, want equal ones", terms)
		}
	})
}
