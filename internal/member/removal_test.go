package member

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// TestRemovedMemberStops checks that a removed member stops, either immediately or at its next
// start.
func TestRemovedMemberStops(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 4, OperatorManaged())
		c.openAll()
		c.close(3)
		for _, i := range []int{3, 2} { // the closed member first, so that the cluster keeps its quorum
			var id kv.MemberID
			for _, m := range c.nodes[0].machine.Members() {
				if m.Name == c.name(i) {
					id = m.ID
				}
			}
			if err := c.nodes[0].RemoveMember(t.Context(), id); err != nil {
				t.Fatal(err)
			}
		}
		c.start(3)
		for _, i := range []int{2, 3} {
			select {
			case <-c.nodes[i].Done():
				if err := c.nodes[i].Err(); !errors.Is(err, ErrRemoved) {
					t.Errorf("error of %s: %v, want %v", c.name(i), err, ErrRemoved)
				}
			case <-time.After(30 * time.Second):
				t.Errorf("%s still runs after 30 seconds", c.name(i))
			}
		}
		if _, err := c.nodes[0].Put(t.Context(), "a", "1"); err != nil {
			t.Error(err)
		}
	})
}

// A removed member of a list of peers stops. It can join again only with Rejoin.
func TestRemovedPeerRejoins(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		removed := c.nodes[2]
		if err := c.nodes[0].RemoveMember(t.Context(), removed.id); err != nil {
			t.Fatal(err)
		}
		select {
		case <-removed.Done():
		case <-time.After(30 * time.Second):
			t.Fatal("the removed member still runs after 30 seconds")
		}
		c.close(2)
		if _, err := openWith(t.Context(), c.dirs[2], c.options(2)...); !errors.Is(err, ErrRemoved) || !strings.Contains(err.Error(), "--rejoin") {
			t.Fatalf("open the removed member: %v, want ErrRemoved and --rejoin", err)
		}
		c.open(2, Rejoin())
		if c.nodes[2].id == removed.id {
			t.Error("the member still has the ID of the removed member")
		}
	})
}

// A member does not start with the data directory of another member.
func TestExchangedDirectories(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		c.close(1)
		c.close(2)
		c.dirs[1], c.dirs[2] = c.dirs[2], c.dirs[1]
		for i := 1; i < 3; i++ {
			if _, err := openWith(t.Context(), c.dirs[i], c.options(i, Rejoin())...); err == nil || !strings.Contains(err.Error(), "data directory of member") {
				t.Errorf("open member %s with the directory of another member: %v", c.name(i), err)
			}
		}
	})
}

func TestFormerMemberFormsNoCluster(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 2, 1)
		f.open(0)
		f.open(1)
		checkErr(t, "leave", f.nodes[1].Leave(t.Context()), nil)
		f.close(1)
		f.close(0)
		for range 2 { // the first start renames the data
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			n, err := f.tryOpen(ctx, 1, func(c *Config) { c.Cluster.ListenFirst = time.Millisecond })
			cancel()
			if err == nil {
				t.Fatalf("the former member has formed a cluster (close: %v)", n.Close())
			}
		}
		f.open(0)
		f.open(1)
		if got, want := f.nodes[1].Status().Cluster, f.nodes[0].Status().Cluster; got != want {
			t.Errorf("the member has joined the cluster %v, want %v", got, want)
		}
	})
}

// One of two voters leaves or is removed, and the other ends at once. It must start as the only
// voter.
func TestRestartAfterLeave(t *testing.T) {
	t.Parallel()
	leave := func(ctx context.Context, leaver, _ *Node) error { return leaver.Leave(ctx) }
	removeSelf := func(ctx context.Context, leaver, _ *Node) error { return leaver.RemoveMember(ctx, leaver.id) }
	remove := func(ctx context.Context, leaver, other *Node) error { return other.RemoveMember(ctx, leaver.id) }
	const leader, follower = 0, 1
	for name, tc := range map[string]struct {
		leaver int
		remove func(ctx context.Context, leaver, other *Node) error
	}{
		"follower leaves": {follower, leave}, "follower removes itself": {follower, removeSelf}, "follower is removed": {follower, remove},
		"leader leaves": {leader, leave}, "leader removes itself": {leader, removeSelf}, "leader is removed": {leader, remove},
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c, stays := newTestCluster(t, 2), 1-tc.leaver
				c.openAll()
				c.lead(leader)
				c.put(stays, "k")
				checkErr(t, "removal", tc.remove(t.Context(), c.nodes[tc.leaver], c.nodes[stays]), nil)
				c.kill(stays)
				c.kill(tc.leaver)
				c.checkOnlyVoter(stays)
			})
		})
	}
}

// checkOnlyVoter starts a member, which must serve the key k without the others.
func (c *testCluster) checkOnlyVoter(i int) {
	c.t.Helper()
	c.start(i)
	c.waitFor(func() error {
		_, err := c.nodes[i].Get(c.t.Context(), "k", kv.Strong)
		return err
	})
}

// The remaining voter has applied a removal, but cannot store its commit index.
func TestIncompleteRemoval(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		const stays, leaver = 0, 1
		c := newTestCluster(t, 2)
		c.openAll()
		c.close(stays)
		disk := &stallingDisk{FS: vfs.OS(), resume: make(chan struct{})}
		c.open(stays, withFS(disk), withMachine(func(m replica.Machine) replica.Machine { return stallAtRemoval{m, disk} }))
		resume := sync.OnceFunc(func() { close(disk.resume) })
		defer resume()
		c.lead(stays)
		c.put(stays, "k")
		removed := c.nodes[leaver]
		disk.armed.Store(true)

		attempt := func(what string, remove func(context.Context) error) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			checkErr(t, what, remove(ctx), kv.ErrUnavailable)
		}
		attempt("leave", removed.Leave)
		attempt("second leave", removed.Leave)
		attempt("remove", func(ctx context.Context) error { return c.nodes[stays].RemoveMember(ctx, removed.id) })
		if removed.savedMemberFile().Left || removed.replica.Stopped() {
			t.Fatal("the member has ended before its removal was complete")
		}

		resume()
		poll.Until(t, "the removed member has ended", func() bool { return errors.Is(removed.Err(), ErrRemoved) })
		checkErr(t, "remove again", c.nodes[stays].RemoveMember(t.Context(), removed.id), kv.ErrMemberNotFound)
		c.kill(stays)
		c.checkOnlyVoter(stays)
	})
}

// A voter fails while another one is being replaced. The joint configuration then needs the voter
// that it removes.
func TestRemovedVoterEndsJointConfiguration(t *testing.T) {
	need.Long(t)
	t.Parallel()
	t.Run("running", func(t *testing.T) { testJointRemoval(t, false) })
	t.Run("after a restart", func(t *testing.T) { testJointRemoval(t, true) })
}

func testJointRemoval(t *testing.T, restart bool) {
	virtualTime(t, func(t *testing.T) {
		const leader, fails, removed = 0, 1, 2
		c := newTestCluster(t, 3)
		c.openAll()
		disks := map[int]*stallingDisk{}
		for _, i := range []int{fails, removed} {
			disks[i] = &stallingDisk{FS: vfs.OS(), resume: make(chan struct{})}
			c.close(i)
			c.open(i, withFS(disks[i]))
		}
		defer close(disks[fails].resume)
		resume := sync.OnceFunc(func() { close(disks[removed].resume) })
		defer resume()
		c.close(leader)
		c.open(leader, withMachine(func(m replica.Machine) replica.Machine {
			return stallAtRemoval{stallAtRemoval{m, disks[fails]}, disks[removed]}
		}))
		spare := c.openNew()
		c.waitLearner(spare)
		c.waitVoters(leader, fails, removed)
		c.lead(leader)
		disks[fails].armed.Store(true)
		disks[removed].armed.Store(true)

		n, removedID := c.nodes[leader], c.nodes[removed].id
		c.waitFor(func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			err := n.ChangeMembers(ctx,
				machine.MemberChange{Op: machine.PromoteMember, Member: kv.Member{ID: c.nodes[spare].id}},
				machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: removedID}})
			if !n.machine.Removed(removedID) {
				return fmt.Errorf("the change was not applied: %w", err)
			}
			return nil
		})
		if restart {
			for _, i := range []int{leader, spare} {
				poll.Until(t, "the change is applied", func() bool { return c.nodes[i].machine.Removed(removedID) })
				_, err := c.nodes[i].replica.Snapshot(t.Context()) // it lacks the address of the removed voter
				checkErr(t, "snapshot", err, nil)
				c.kill(i)
				c.start(i)
			}
		}
		resume()
		c.waitFor(func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := c.nodes[leader].Put(ctx, "k", "1")
			return err
		})
		poll.Until(t, "the removed member has ended", func() bool { return errors.Is(c.nodes[removed].Err(), ErrRemoved) })
	})
}

// stallingDisk blocks the writes of the log from the first change of the members after it was
// armed, until resume is closed.
type stallingDisk struct {
	vfs.FS
	armed, stalled atomic.Bool
	resume         chan struct{}
}

func (d *stallingDisk) OpenFile(name string, flag int) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag)
	if err != nil || filepath.Base(filepath.Dir(name)) != "wal" {
		return f, err
	}
	return stallingFile{f, d}, nil
}

type stallingFile struct {
	vfs.File
	disk *stallingDisk
}

func (f stallingFile) WriteAt(b []byte, offset int64) (int, error) {
	if f.disk.stalled.Load() {
		<-f.disk.resume
	}
	return f.File.WriteAt(b, offset)
}

type stallAtRemoval struct {
	replica.Machine
	disk *stallingDisk
}

func (m stallAtRemoval) ApplyMembers(at replica.Position, change []byte) any {
	m.disk.stalled.Store(m.disk.armed.Load())
	return m.Machine.ApplyMembers(at, change)
}
