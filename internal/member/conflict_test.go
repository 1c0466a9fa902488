package member

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

func keepData(c *Config)      { c.KeepData = true }
func serveConflict(c *Config) { c.ServeConflict = true }

// newSeparateStores returns stopped members with the same name and secret, each of which has formed
// a cluster alone. Each cluster contains a key with the name of its member.
func newSeparateStores(t *testing.T, n int) *discoveryCluster {
	f := newDiscoveryCluster(t, n, 1)
	addrs := f.addrs
	for i := range n {
		f.addrs = make([]string, n)
		f.addrs[i] = addrs[i]
		f.openMember(i, func(c *Config) { c.Cluster.SeedAddrs, c.Cluster.ListenFirst = nil, -1 })
		f.put(i, f.nodes[i].Name())
		f.close(i)
	}
	f.addrs = addrs
	return f
}

func (f *discoveryCluster) openMember(i int, opts ...Option) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	var err error
	if f.nodes[i], err = f.tryOpen(ctx, i, opts...); err != nil {
		f.t.Fatalf("open member %d: %v", i+1, err)
	}
}

// waitPut waits until a put on member i returns nil (accepted) or ErrClusterConflict.
func (f *discoveryCluster) waitPut(i int, accepted bool) {
	f.t.Helper()
	deadline := time.Now().Add(time.Minute)
	for {
		_, err := f.nodes[i].Put(f.t.Context(), "k", "v")
		if accepted && err == nil || !accepted && errors.Is(err, ErrClusterConflict) {
			return
		}
		if time.Now().After(deadline) {
			f.t.Fatalf("put on member %d: %v, want it to be accepted: %v", i+1, err, accepted)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (f *discoveryCluster) conflictCondition(i int) kv.Condition {
	for _, c := range f.nodes[i].Conditions() {
		if c.Name == "cluster_conflict" {
			return c
		}
	}
	f.t.Fatal("the condition cluster_conflict is missing")
	return kv.Condition{}
}

// Three single-member clusters with one name and secret reject writes until two of them are started
// with Rejoin.
func TestConflictEndsWithRejoin(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newSeparateStores(t, 3)
		for i := range f.nodes {
			f.openMember(i, serveConflict)
		}
		for i, n := range f.nodes {
			f.waitPut(i, false)
			if err := n.Ready(t.Context()); !errors.Is(err, ErrClusterConflict) || !strings.Contains(kv.NextStep(err), "--rejoin") {
				t.Errorf("Ready of member %d: %v, next step %q; want ErrClusterConflict and --rejoin", i+1, err, kv.NextStep(err))
			}
			if c := f.conflictCondition(i); c.Reason == "" || c.Minor {
				t.Errorf("condition of member %d: %+v, want a reason and not minor", i+1, c)
			}
			if _, err := n.Grant(t.Context(), kv.Grant{TTL: time.Minute}); !errors.Is(err, ErrClusterConflict) {
				t.Errorf("grant on member %d: %v, want ErrClusterConflict", i+1, err)
			}
			if _, err := n.Get(t.Context(), n.Name(), kv.Strong); err != nil {
				t.Errorf("read on member %d: %v", i+1, err)
			}
		}
		f.close(1)
		f.close(2)
		var group sync.WaitGroup
		for i := 1; i < 3; i++ {
			group.Go(func() {
				var err error
				if f.nodes[i], err = f.tryOpen(t.Context(), i, Rejoin()); err != nil {
					t.Errorf("open member %d: %v", i+1, err)
				}
			})
		}
		group.Wait()
		if t.Failed() {
			t.FailNow()
		}
		for i := range f.nodes {
			f.waitPut(i, true)
			if _, err := f.nodes[i].Get(t.Context(), "n1", kv.Strong); err != nil {
				t.Errorf("member %d does not have the data of the selected member: %v", i+1, err)
			}
		}
		if c := f.conflictCondition(0); c.Reason != "" {
			t.Errorf("condition after the conflict: %+v", c)
		}
	})
}

// Open returns the conflict, also when it is called again, until the program selects the data.
func TestConflictEndsWithKeepData(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newSeparateStores(t, 2)
		f.openMember(0, serveConflict)
		if n, err := f.tryOpen(t.Context(), 1); err == nil { // it has not found the other member yet
			f.nodes[1] = n
			f.waitPut(1, false)
			f.close(1)
		}
		if _, err := f.tryOpen(t.Context(), 1); !errors.Is(err, ErrClusterConflict) {
			t.Fatalf("open a second cluster again: %v, want ErrClusterConflict", err)
		}
		f.waitPut(0, false)
		f.close(0)
		if _, err := f.tryOpen(t.Context(), 0); !errors.Is(err, ErrClusterConflict) {
			t.Fatalf("open while the other member is stopped: %v, want ErrClusterConflict", err)
		}
		f.openMember(0, keepData)
		f.waitPut(0, true)
		f.openMember(1, serveConflict)
		f.waitPut(1, false)
		f.waitPut(0, true)
		f.close(1)
		f.openMember(1, keepData)
		f.waitPut(0, false)
		f.waitPut(1, false)
	})
}

// newConflictWithThreeVoters returns a cluster of the members 0 to 2, whose first member has found
// the single member 3.
func newConflictWithThreeVoters(t *testing.T) *discoveryCluster {
	f := newSeparateStores(t, 4)
	for i := range 3 {
		f.removeData(i)
	}
	f.size = 3
	all := f.addrs
	f.addrs = append(all[:3:3], all[0])
	f.open(0, 1, 2)
	f.addrs = all
	f.size = 1
	f.openMember(3, serveConflict)
	f.waitPut(3, false)
	f.waitPut(0, true)
	deadline := time.Now().Add(time.Minute)
	for f.conflictCondition(0).Reason == "" {
		if time.Now().After(deadline) {
			t.Fatal("the conflict was not found")
		}
		time.Sleep(10 * time.Millisecond)
	}
	return f
}

// A process on a copy of the data has responded once, and has expired.
func TestEndedCopyIsForgotten(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 2, 2)
		f.open(0, 1)
		n := f.nodes[0]
		cluster := uint64(n.machine.Cluster())
		n.conflicts.change(func() {
			n.conflicts.others[cluster] = foreignCluster{&bootstrap.DuplicateCluster{Cluster: cluster, Other: cluster}, time.Now().Add(-time.Hour)}
		})
		if c := f.conflictCondition(0); c.Reason != "" {
			t.Fatalf("the conflict has not ended: %+v", c)
		}
		if err := f.nodes[1].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		f.waitMembers(0, hasVoters(1))
		if err := n.conflictError(); err != nil {
			t.Errorf("the last voter rejects writes: %v", err)
		}
	})
}

// The other cluster is stopped. A month later, two of the three voters leave.
func TestEndedConflictDoesNotStopLastVoter(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newConflictWithThreeVoters(t)
		f.close(3)
		c := &f.nodes[0].conflicts
		for f.conflictCondition(0).Reason != "" { // a last response of the other cluster can still arrive
			c.change(func() {
				for id, d := range c.others {
					d.seen = d.seen.Add(-30 * 24 * time.Hour)
					c.others[id] = d
				}
			})
		}
		for _, i := range []int{2, 1} {
			if err := f.nodes[i].Leave(t.Context()); err != nil {
				t.Fatal(err)
			}
			f.close(i)
		}
		f.waitMembers(0, hasVoters(1))
		if err := f.nodes[0].conflictError(); err != nil {
			t.Fatalf("the last voter rejects writes: %v", err)
		}
		f.close(0)
		f.size = 3
		f.openMember(0, serveConflict)
		f.waitPut(0, true)
	})
}

// A cluster with several voters continues to accept writes, and reports the other cluster.
func TestConflictWithSeveralVoters(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newConflictWithThreeVoters(t)
		deadline := time.Now().Add(time.Minute)
		if c := f.conflictCondition(0); c.Reason == "" || !c.Minor {
			t.Errorf("condition of a member with two other voters: %+v, want a minor condition with a reason", c)
		}

		// With Rejoin, the three voters discard their data and join the single member.
		for i := range 3 {
			for !f.nodes[i].savedMemberFile().DataMismatch {
				if time.Now().After(deadline) {
					t.Fatalf("member %d has not recorded the conflict", i+1)
				}
				time.Sleep(10 * time.Millisecond)
			}
		}
		for i := range 3 {
			f.close(i)
		}
		var group sync.WaitGroup
		for i := range 3 {
			group.Go(func() {
				var err error
				if f.nodes[i], err = f.tryOpen(t.Context(), i, Rejoin()); err == nil {
					f.waitPut(i, true)
					_, err = f.nodes[i].Get(t.Context(), "n4", kv.Strong)
				}
				if err != nil {
					t.Errorf("member %d does not have the data of the selected member: %v", i+1, err)
				}
			})
		}
		group.Wait()
	})
}

// A store that was recovered from one member of a cluster accepts writes, although another member
// without a majority still runs.
func TestNoConflictWithMinority(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newSeparateStores(t, 4)
		for i := range 3 {
			f.removeData(i)
		}
		all := f.addrs
		f.size, f.addrs = 3, append(all[:3:3], all[0])
		f.open(0, 1, 2)
		f.close(1)
		f.close(2)
		deadline := time.Now().Add(time.Minute)
		for !f.nodes[0].replica.Status().Leaderless {
			if time.Now().After(deadline) {
				t.Fatal("a member without a majority still has a leader")
			}
			time.Sleep(10 * time.Millisecond)
		}
		f.size, f.addrs = 1, all
		f.openMember(3)
		f.waitPut(3, true)
	})
}

// Processes that cannot have other data of this cluster do not stop a healthy store.
func TestNoConflict(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newSeparateStores(t, 4)
		f.openMember(0)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		// A cluster with the same name, but another secret.
		own := f.secret
		f.secret = secret.New()
		f.removeData(1)
		f.openMember(1, func(c *Config) { c.Cluster.ListenFirst = -1 })
		f.secret = own

		// A process that has no data yet, and joins.
		f.removeData(2)
		f.openMember(2)

		// Announcements of a cluster that was stopped.
		stopped := f.nodes[0].discovery.Self()
		stopped.ID, stopped.ClusterID, stopped.PeerAddrs = 99, 99, []string{f.addrs[3]}
		f.nodes[0].discovery.ProcessFound(discovery.Process{Announcement: stopped})
		copied := f.nodes[0].discovery.Self()
		copied.Incarnation++
		copied.PeerAddrs = []string{f.addrs[3]}
		f.nodes[0].discovery.copied(copied)

		if err := f.nodes[0].Ready(ctx); err != nil {
			t.Error(err)
		}
		f.waitPut(0, true)
		f.waitPut(1, true)
		if c := f.conflictCondition(0); c.Reason != "" {
			t.Errorf("condition without another cluster: %+v", c)
		}
	})
}

// Two processes on copies of one data directory reject writes.
func TestConflictWithCopy(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newSeparateStores(t, 2)
		f.removeData(1)
		if err := os.CopyFS(f.dirs[1], os.DirFS(f.dirs[0])); err != nil {
			t.Fatal(err)
		}
		f.openMember(1, serveConflict) // the copy starts only while the original is down
		f.openMember(0, serveConflict)
		f.waitPut(0, false)
		f.waitPut(1, false)
		if c := f.conflictCondition(0); !strings.Contains(c.Reason, "copy of this data directory") {
			t.Errorf("condition %+v does not name the copy", c)
		}
	})
}

// Discovery reports the copy once, before that has read its data. The copy never finds the
// original.
func TestConflictWithCopyThatStartsSlowly(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newSeparateStores(t, 2)
		f.removeData(1)
		checkErr(t, "copy", os.CopyFS(f.dirs[1], os.DirFS(f.dirs[0])), nil)
		noSeeds := func(c *Config) { c.Cluster.SeedAddrs = nil }
		f.openMember(0, noSeeds)
		f.nodes[0].discovery.copied(discovery.Announcement{PeerAddrs: f.addrs[1:]})
		time.Sleep(2 * copyExpiry * f.nodes[0].cfg.ElectionTimeout)
		f.waitPut(0, true)
		f.openMember(1, noSeeds, serveConflict, func(c *Config) {
			c.Hooks.Dial = func(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed }
		})
		f.waitPut(0, false)
		f.waitPut(1, false)
	})
}

// The snapshot of the only voter still lists two voters. A crash during the replay must not end the
// conflict.
func TestConflictStaysSavedDuringReplay(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2, serveConflict)
		c.openAll()
		mustPut(t, c.nodes[0], "before")
		checkErr(t, "leave", c.nodes[1].Leave(t.Context()), nil)
		mustPut(t, c.nodes[0], "after")
		seeStrayCluster(t, c.nodes[0])
		c.close(0)
		resume := make(chan struct{})
		defer close(resume)
		c.start(0, withMachine(func(m replica.Machine) replica.Machine { return slowMachine{m, new(atomic.Uint64), resume} }))
		if n := c.nodes[0]; n.isOnlyVoter() || !n.savedMemberFile().DataMismatch {
			t.Errorf("got the members %v and %+v, want two voters and a saved conflict", n.machine.Members(), n.savedMemberFile())
		}
	})
}

// An unrelated cluster still lists the address and the default name of the only voter.
func TestWarningStopsNoWrites(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newSeparateStores(t, 1)
		f.openMember(0)
		n := f.nodes[0]
		n.addConflict(&bootstrap.DuplicateCluster{Cluster: uint64(n.machine.Cluster()), Other: 99, OtherList: true, WarnOnly: true})
		checkErr(t, "save", n.saveMismatch(), nil)
		if c := f.conflictCondition(0); c.Reason == "" || !c.Minor || n.savedMemberFile().DataMismatch {
			t.Errorf("got %+v and %+v, want a minor condition that is not saved", c, n.savedMemberFile())
		}
		mustPut(t, n, "k")
	})
}
