package member

import (
	"context"
	"errors"
	"maps"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// newLateFounder returns a cluster with the rules of etcd that has formed without n3. n1 leads it.
func newLateFounder(t *testing.T) (*testCluster, *virtualNetwork) {
	network := newVirtualNetwork(0)
	c := newTestClusterOn(t, network, 3, OperatorManaged(), func(c *Config) {
		from := c.PeerAddr
		c.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return network.mem.Dial(ctx, from, addr) }
	})
	var group sync.WaitGroup
	group.Go(func() { c.start(0) })
	group.Go(func() { c.start(1) })
	group.Wait()
	c.waitPublished(0)
	c.waitPublished(1)
	c.lead(0)
	return c, network
}

// waitPublished waits until the member list of n1 shows that member i has run.
func (c *testCluster) waitPublished(i int) {
	c.t.Helper()
	c.waitReady(i)
	c.waitEntry(c.nodes[i].id, func(m kv.Member) bool { return m.Version != "" })
}

// checkClaimWaits checks that member i gets no ID, because there is no majority.
func (c *testCluster) checkClaimWaits(i int, more ...Option) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 15*time.Second)
	defer cancel()
	var err error
	c.nodes[i], err = openWith(ctx, c.dirs[i], c.options(i, more...)...)
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "without a majority") {
		c.t.Fatalf("open with an empty disk: %v, want to wait for a majority", err)
	}
}

// n2 misses the first start of n3, so its member list shows the ID of n3 as unused.
func TestVoterIDIsNotGivenOutTwice(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c, _ := newLateFounder(t)
		c.close(1)
		c.open(2)
		c.put(0, "acknowledged")
		c.waitPublished(2)
		c.kill(0)
		c.kill(2)
		c.dirs[2] += "-lost"
		c.start(1)
		c.checkClaimWaits(2)
		c.open(0)
		c.waitReady(1)
		checkRejected(t, c.tryOpen(2), "already been bootstrapped")
	})
}

func TestReplayingVoterIsNoWitness(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c, _ := newLateFounder(t)
		n := c.nodes[1]
		replaying := &Node{machine: n.machine, path: n.newPath()}
		replaying.path.Attach(n.replica, n.replica.Applied()+1000)
		_, err := replaying.serveMembers(t.Context(), membersRequest{Members: true})
		checkErr(t, "list the members during the replay", err, writepath.ErrReplaying)
	})
}

// n2 cannot know what n1 has done during a partition, even if it then finds n1 stopped.
func TestNoIDWithoutMajorityAfterPartition(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c, network := newLateFounder(t)
		network.mem.Partition(map[string]int{c.peers["n2"]: 1})
		time.Sleep(10 * time.Second)
		c.kill(0)
		network.mem.Partition(nil)
		c.checkClaimWaits(2)
		c.open(0)
		c.open(2)
	})
}

func TestLateFounderCompletesMajority(t *testing.T) {
	for name, crashed := range map[string]int{"leader has crashed": 0, "follower has crashed": 1} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c, _ := newLateFounder(t)
				c.kill(crashed)
				time.Sleep(20 * time.Second)
				c.open(2)
				c.put(2, "k")
			})
		})
	}
}

// newAddedVoter returns a cluster of n voters, of which the last was added and has never run.
func newAddedVoter(t *testing.T, n int) *testCluster {
	c := newTestCluster(t, n, OperatorManaged())
	added := c.name(n - 1)
	addr := c.peers[added]
	delete(c.peers, added)
	var group sync.WaitGroup
	for i := range n - 1 {
		group.Go(func() { c.start(i) })
	}
	group.Wait()
	for i := range n - 1 {
		c.waitPublished(i)
	}
	c.waitFor(func() error {
		_, err := c.nodes[0].AddMember(t.Context(), kv.Member{PeerAddrs: []string{addr}})
		return err
	})
	c.peers = maps.Clone(c.peers) // the running members read the old map
	c.peers[added] = addr
	return c
}

// loseCommit lowers the commit index of a stopped member, as if it had crashed before storing it.
func (c *testCluster) loseCommit(i int, commit uint64) {
	c.t.Helper()
	log := succeeds[*wal.Log](c.t)(wal.Open(vfs.OS(), filepath.Join(c.dirs[i], "wal"), wal.Options{Synchronous: true, Reserve: -1}))
	state := log.State()
	state.Commit = commit
	checkErr(c.t, "lower the commit index", errors.Join(log.Append(wal.Batch{State: state}), log.Close()), nil)
}

// n1 has stored the claim of n4, but not its commit. n2 has missed both. n4 asks each of them.
func TestVoterWithUnappliedClaimIsNoWitness(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newAddedVoter(t, 4)
		c.lead(2)
		time.Sleep(time.Second)
		beforeClaim := c.nodes[0].replica.Applied()
		c.close(1)
		c.open(3, JoinExisting())
		c.waitPublished(3)
		c.put(3, "acknowledged")
		for _, i := range []int{0, 2, 3} {
			c.kill(i)
		}
		c.loseCommit(0, beforeClaim)
		c.dirs[3] += "-lost"
		c.start(0)
		c.start(1)
		c.checkClaimWaits(3, JoinExisting())
		c.open(2)
		c.waitReady(0)
		checkRejected(t, c.tryOpen(3, JoinExisting()), "already been bootstrapped")
	})
}

// Only the new voter can commit the waiting write, so that write must not delay its claim.
func TestSecondVoterStartsWhileAWriteWaits(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newAddedVoter(t, 2)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := c.nodes[0].UpdateMember(ctx, c.nodes[0].memberEntry())
		if s := c.nodes[0].replica.Status(); s.LastIndex == s.Applied {
			t.Fatalf("no entry waits; the write has returned %v", err)
		}
		c.open(1, JoinExisting())
		c.put(1, "k")
	})
}

// Two of four voters are no majority, but prove that the other two have committed nothing.
func TestAddedVoterCompletesMajority(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newAddedVoter(t, 4)
		for i := range 3 {
			c.close(i)
		}
		c.start(0)
		c.start(1)
		c.open(3, JoinExisting())
	})
}

// One directory has saved the ID in an interrupted claim, and another one has run with it since.
func TestInterruptedClaimOfUsedIDIsRejected(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c, _ := newLateFounder(t)
		c.open(2)
		c.waitPublished(2)
		id := c.nodes[2].id
		c.close(2)
		c.dirs[2] = t.TempDir()
		checkErr(t, "save", memberfile.Save(vfs.OS(), c.dirs[2], memberfile.File{ID: uint64(id)}), nil)
		checkRejected(t, c.tryOpen(2, JoinExisting()), "already been bootstrapped")
	})
}
