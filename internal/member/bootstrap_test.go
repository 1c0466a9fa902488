package member

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

// loadSlowly makes a member wait between the start of its transport and the loading of its data.
func loadSlowly(c *Config) {
	c.Hooks.WrapMachine = func(m replica.Machine) replica.Machine {
		time.Sleep(12 * time.Second)
		return m
	}
}

func TestNoSecondClusterBesideLoadingMember(t *testing.T) {
	t.Run("list", func(t *testing.T) {
		virtualTime(t, func(t *testing.T) {
			c := newTestCluster(t, 3)
			c.open(0, Peers(c.peers["n1"], map[string]string{"n1": c.peers["n1"]}))
			c.put(0, "kept")
			c.close(0)
			var group sync.WaitGroup
			group.Go(func() { c.start(0, loadSlowly) })
			group.Go(func() { c.start(1) })
			group.Go(func() { c.start(2) })
			group.Wait()
			c.waitReady(1)
			_, err := c.nodes[1].Get(t.Context(), "kept", kv.Strong)
			checkErr(t, "get", err, nil)
		})
	})
	t.Run("discovery", func(t *testing.T) {
		virtualTime(t, func(t *testing.T) {
			f := newSeparateStores(t, 2)
			f.removeData(1)
			var group sync.WaitGroup
			defer group.Wait()
			group.Go(func() { f.openMember(0, loadSlowly) })
			f.open(1)
			f.checkKeys(1, "n1")
		})
	})
}

// The cluster has grown from n1, whose list still names only itself.
func TestEmptyFounderWaitsForItsCluster(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, Secret(secret.New()))
		alone := Peers(c.peers["n1"], map[string]string{"n1": c.peers["n1"]})
		c.open(0, alone)
		c.open(1)
		c.open(2)
		c.waitFor(func() error {
			o := overviewOf(t, c.nodes[1])
			if h := o.Health(); h.Survives != 1 {
				return errors.New(h.Summary)
			}
			return nil
		})
		c.close(0)
		time.Sleep(5 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		n, err := openWith(ctx, c.dirs[0]+"-empty", c.options(0, alone)...)
		if err != nil {
			return // it waits
		}
		defer n.Close()
		if got, want := n.machine.Cluster(), c.nodes[1].machine.Cluster(); got != want {
			t.Errorf("the empty member has formed the cluster %v beside %v", got, want)
		}
	})
}

// An empty member that never forms a cluster is no sign that one exists.
func TestClusterFormsBesideEmptyMemberThatOnlyJoins(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		var group sync.WaitGroup
		group.Go(func() { c.start(0) })
		group.Go(func() { c.start(1) })
		group.Go(func() { c.start(2, Rejoin()) })
		group.Wait()
		c.waitReady(2)
	})
}

// newFormerMember returns a stopped cluster that n2 has left, and whose last voter n1 has lost its
// data. The second result is a backup with the key "kept".
func newFormerMember(t *testing.T) (*discoveryCluster, *bytes.Buffer) {
	f := newDiscoveryCluster(t, 3, 1)
	f.open(0)
	f.open(1)
	f.put(0, "kept")
	checkErr(t, "leave", f.nodes[1].Leave(t.Context()), nil)
	saved := new(bytes.Buffer)
	checkErr(t, "backup", f.nodes[0].Backup(t.Context(), saved), nil)
	f.close(1)
	f.close(0)
	f.removeData(0)
	return f, saved
}

func TestFormerMemberJoinsNoOtherCluster(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f, _ := newFormerMember(t)
		f.open(0)
		f.put(0, "other")
		for range 2 { // the first start discards the data
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			var err error
			f.nodes[1], err = f.tryOpen(ctx, 1)
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "--rejoin") {
				t.Fatalf("open: %v, want a timeout that names --rejoin", err)
			}
		}
		f.openMember(1, Rejoin())
		checkErr(t, "ready", f.nodes[1].Ready(t.Context()), nil)
		f.checkKeys(1, "other")
	})
}

// The restored member itself has already been replaced.
func TestFormerMemberJoinsRestoredCluster(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f, saved := newFormerMember(t)
		succeeds[backup.Restored](t)(backup.Restore(f.dirs[0], saved, backup.Plan{}))
		f.open(0)
		f.open(2)
		checkErr(t, "leave", f.nodes[0].Leave(t.Context()), nil)
		f.close(0)
		f.open(1)
		f.checkKeys(1, "kept")
	})
}

// A cluster has grown from one voter to three, and has seen a stray cluster. The newest snapshot of
// the founder still lists it as the only voter.
func TestFounderOfThreeVotersRestartsAfterConflict(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newSeparateStores(t, 4)
		f.removeData(1)
		f.removeData(2)
		all := f.addrs
		f.addrs = all[:3]
		f.open(0)
		f.open(1)
		f.open(2)
		f.waitMembers(0, hasVoters(3))
		f.addrs = all
		f.openMember(3, serveConflict)
		f.waitPut(3, false)
		poll.Until(t, "the founder records the conflict", func() bool { return f.nodes[0].savedMemberFile().DataMismatch })
		f.close(3)
		f.close(0)
		f.open(0)
	})
}
