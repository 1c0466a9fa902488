package member

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

// farRoundTrip makes a call with TLS take more than a second.
const farRoundTrip = 400 * time.Millisecond

// openFarApart opens three members with TLS and farRoundTrip between them. n1 leads, and n3 has the
// given options.
func openFarApart(t *testing.T, third ...Option) *testCluster {
	network := newVirtualNetwork(farRoundTrip / 2)
	c := newTestClusterOn(t, network, 3, Timing(farRoundTrip/2, 5*farRoundTrip), Secret(secret.New()))
	var group sync.WaitGroup
	for i, opts := range [][]Option{nil, nil, third} {
		group.Go(func() { c.start(i, opts...) })
	}
	group.Wait()
	for i := range c.nodes {
		c.waitReady(i)
	}
	c.makeLeader(0)
	return c
}

func TestDistantMemberIsCompared(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := openFarApart(t, ignoreCommands("lost"))
		mustPut(t, c.nodes[0], "lost")
		poll.Until(t, "the member is quarantined", func() bool {
			_, err := c.nodes[2].Get(t.Context(), "lost", kv.Strong)
			return errors.Is(err, kv.ErrQuarantined)
		})
	})
}

// Version 0.5.0 has saved a conflict without its reason, so the member must match a majority.
func TestHealthyDistantMemberServesAfterRestart(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := openFarApart(t)
		mustPut(t, c.nodes[0], "kept")
		seeStrayCluster(t, c.nodes[2])
		c.close(2)
		forgetReason(t, c.dirs[2])
		c.start(2)
		_, err := c.nodes[2].Get(t.Context(), "kept", kv.Eventual)
		checkErr(t, "read before the match", err, writepath.ErrNotCompared)
		c.waitReady(2)
		checkValue(t, c.nodes[2], "kept", "value")
	})
}
