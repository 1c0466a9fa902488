package member

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// waitEntry waits until the first member has an entry for the ID that satisfies ok. A missing entry
// is the zero value.
func (c *testCluster) waitEntry(id kv.MemberID, ok func(kv.Member) bool) {
	c.t.Helper()
	c.waitFor(func() error {
		members, m := c.nodes[0].machine.Members(), kv.Member{}
		if i := slices.IndexFunc(members, func(m kv.Member) bool { return m.ID == id }); i >= 0 {
			m = members[i]
		}
		if !ok(m) {
			return fmt.Errorf("unexpected entry of member %v: %+v", id, m)
		}
		return nil
	})
}

// A member that the autopilot has removed joins again without the option Rejoin.
func TestAbsentMemberJoinsAgain(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1, fastElections())
		c.openAll()
		old := c.nodes[c.openNew()].id
		c.close(1)
		c.changeSettings(0, func(s *Settings) { s.DeadAfter, s.RemoveAfter = time.Second, time.Second })
		c.waitEntry(old, func(m kv.Member) bool { return m.ID == 0 })
		c.changeSettings(0, func(s *Settings) { s.DeadAfter = time.Minute })
		c.start(1)
		c.waitFor(func() error {
			if err := c.nodes[1].Err(); !errors.Is(err, ErrRemovedWhileAbsent) {
				return fmt.Errorf("error %v, want %v", err, ErrRemovedWhileAbsent)
			}
			return nil
		})
		c.close(1)
		c.open(1)
		c.waitEntry(c.nodes[1].id, func(m kv.Member) bool { return m.Name == "n2" && m.ID != old })
	})
}

// An absent learner with an older program does not prevent a higher level.
func TestRaiseLevelWithAbsentLearner(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1, fastElections(), func(c *Config) { c.Hooks.InitialLevel = machine.ServingLevel }, withLevel(nextLevel))
		c.openAll()
		c.waitEntry(c.nodes[0].id, func(m kv.Member) bool { return m.Level == nextLevel })
		id := c.nodes[c.openNew()].id
		c.close(1)
		neverVote := func(c *Config) { c.NeverVote, c.Zone = true, "far" }
		if err := c.nodes[0].UpdateMember(t.Context(), kv.Member{ID: id, Level: machine.ServingLevel, Version: Version}); err != nil {
			t.Fatal(err)
		}
		c.waitFor(func() error { return c.nodes[0].levelAdmin().RaiseLevel(t.Context(), nextLevel) })
		c.dirs[1] = t.TempDir()
		c.open(1, neverVote)
		c.waitEntry(c.nodes[1].id, func(m kv.Member) bool { return m.NeverVote && m.Learner && m.Zone == "far" })
		c.waitLearner(1)
		if err := c.nodes[0].PromoteMember(t.Context(), c.nodes[1].id); kv.CodeOf(err) != kv.FailedPrecondition {
			t.Errorf("promote a member with NeverVote: %v, want code %v", err, kv.FailedPrecondition)
		}
	})
}

func TestAbsentLearnerIsRemovedDespiteRestarts(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		c.openAll()
		c.changeSettings(0, func(s *Settings) { s.DeadAfter, s.RemoveAfter = 30*time.Second, time.Minute })
		c.close(c.openNew())
		for run, want := range []int{2, 2, 2, 1} {
			time.Sleep(19 * time.Second)
			if got := len(c.nodes[0].machine.Members()); got != want {
				t.Fatalf("%d members after run %d, want %d", got, run, want)
			}
			c.kill(0)
			time.Sleep(time.Hour) // the time without a cluster does not count
			c.open(0)
		}
	})
}

func TestAbsentLearnerIsRarelyCalled(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		network := newVirtualNetwork(0)
		var dials atomic.Int64
		c := newTestClusterOn(t, network, 1, func(c *Config) {
			c.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				dials.Add(1)
				return network.dial(ctx, addr)
			}
		})
		c.openAll()
		c.close(c.openNew())
		time.Sleep(70 * time.Second)
		dials.Store(0)
		time.Sleep(time.Minute)
		if got := dials.Load(); got > 60 {
			t.Errorf("%d dials in a minute, want at most 60", got)
		}
		began := time.Now()
		c.open(1)
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("the learner has returned after %v, want at most 3s", took)
		}
	})
}

func TestRemovedMemberFindsTheSuccessorsOfItsPeers(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 3, 1)
		f.open(0)
		f.open(1)
		old := f.nodes[1].id
		f.close(1)
		checkErr(t, "remove", f.nodes[0].RemoveMember(t.Context(), old), nil)
		f.open(2)
		checkErr(t, "leave", f.nodes[0].Leave(t.Context()), nil)
		f.close(0)
		n, err := f.tryOpen(t.Context(), 1)
		if err != nil {
			t.Fatal(err)
		}
		f.nodes[1] = n
		select {
		case <-n.Done():
		case <-time.After(time.Minute):
		}
		checkErr(t, "the removed member", n.Err(), ErrRemoved)
	})
}
