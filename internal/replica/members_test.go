package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/fakereplica"
)

// change changes the configuration through n. It repeats the change while another one
// is in progress, or while a learner has not caught up.
func (c *testCluster) change(n *testNode, context_ string, members ...MemberChange) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	for {
		result, err := n.ProposeConfChange(ctx, ConfChange{Members: members, Context: []byte(context_)})
		switch {
		case errors.Is(err, ErrChangePending), errors.Is(err, ErrLearnerNotReady):
			time.Sleep(10 * time.Millisecond)
			continue
		case err != nil:
			c.t.Fatalf("change %q on member %d: %v", context_, n.id, err)
		case result != context_:
			c.t.Fatalf("change %q on member %d: result is %v", context_, n.id, result)
		}
		return
	}
}

func TestMembershipChanges(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		defer c.stop()
		first := c.nodes[1]
		for i := range 20 {
			c.propose(first, fmt.Sprint(i))
		}
		for id := uint64(2); id <= 3; id++ {
			c.change(first, fmt.Sprint("add ", id), MemberChange{Kind: AddLearner, ID: id})
			n := c.add(id)
			n.start(t)
			if err := n.ReadIndex(context.Background()); err != nil && !errors.Is(err, ErrNoLeader) {
				t.Fatalf("read on a new learner: %v", err)
			}
			c.change(first, fmt.Sprint("promote ", id), MemberChange{Kind: AddVoter, ID: id})
		}
		c.waitFor("three voters", func() bool { return len(c.nodes[3].Status().Voters) == 3 })

		// A follower requests a joint change.
		c.change(c.nodes[3], "add 4", MemberChange{Kind: AddLearner, ID: 4})
		c.add(4).start(t)
		c.change(c.nodes[3], "replace 2 by 4", MemberChange{Kind: AddVoter, ID: 4}, MemberChange{Kind: RemoveMember, ID: 2})
		voters := []uint64{1, 3, 4}
		for _, id := range voters {
			c.waitFor("the new configuration", func() bool { return slices.Equal(c.nodes[id].Status().Voters, voters) })
		}
		if err := c.nodes[2].stop(); err != nil {
			t.Fatal(err)
		}
		c.propose(c.nodes[4], "last")
		c.checkCommands([]string{"last"})
		want := []string{"add 2", "promote 2", "add 3", "promote 3", "add 4", "replace 2 by 4"}
		for _, id := range voters {
			if got := c.nodes[id].machine.(*fakereplica.Machine).State.Members; !slices.Equal(got, want) {
				t.Errorf("member %d has applied the changes %q, want %q", id, got, want)
			}
		}
		c.change(first, "only context")

		leader := c.leader()
		c.change(leader, "remove leader", MemberChange{Kind: RemoveMember, ID: leader.id})
		if err := leader.stop(); err != nil {
			t.Fatal(err)
		}
		c.propose(c.leader(), "after removal")
	})
}

func TestRejectedMembershipChanges(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		leader := c.leader()
		c.propose(leader, "before")
		c.waitFor("the follower's leader", func() bool { return c.after(leader).Status().Leader == leader.id })
		expect := func(name string, n *testNode, want error, change ConfChange) {
			t.Helper()
			if _, err := n.ProposeConfChange(context.Background(), change); !errors.Is(err, want) {
				t.Errorf("%s on member %d: error is %v, want %v", name, n.id, err, want)
			}
		}
		for _, n := range []*testNode{leader, c.after(leader)} {
			expect("remove all members", n, ErrInvalidChange, ConfChange{Members: []MemberChange{
				{Kind: RemoveMember, ID: 1}, {Kind: RemoveMember, ID: 2}, {Kind: RemoveMember, ID: 3},
			}})
			expect("add member 0", n, ErrInvalidChange, ConfChange{Members: []MemberChange{{Kind: AddVoter, ID: 0}}})
		}

		// The machine rejects this change: the result is an error, and the
		// configuration does not change.
		result, err := leader.ProposeConfChange(context.Background(), ConfChange{Members: []MemberChange{
			{Kind: AddLearner, ID: 9},
		}, Context: []byte("reject")})
		if _, rejected := result.(error); err != nil || !rejected {
			t.Errorf("change that the machine rejects: %v, %v, want an error as the result", result, err)
		}
		c.propose(leader, "after")
		if s := leader.Status(); len(s.Learners) != 0 || len(s.Voters) != 3 {
			t.Errorf("the configuration is %v, %v after a rejected change, want 3 voters and no learners", s.Voters, s.Learners)
		}

		c.change(leader, "add 9", MemberChange{Kind: AddLearner, ID: 9})
		c.waitFor("the change", func() bool {
			p, err := leader.Peers(context.Background())
			return err == nil && !p.ChangePending
		})
		expect("promote a learner that is not running", leader, ErrLearnerNotReady, ConfChange{Members: []MemberChange{
			{Kind: AddVoter, ID: 9},
		}})
		c.checkCommands([]string{"before", "after"})
	})
}

// A change with a term can only be proposed by the leader of that term.
func TestChangeWithTerm(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		leader := c.leader()
		c.propose(leader, "x")
		term := leader.Status().Term
		for _, test := range []struct {
			node *testNode
			term uint64
			want error
		}{
			{leader, term + 1, ErrNotLeader},
			{c.after(leader), term, ErrNotLeader},
			{leader, term, nil},
		} {
			change := ConfChange{Term: test.term, Members: []MemberChange{{Kind: RemoveMember, ID: c.after(leader).id}}}
			if _, err := test.node.ProposeConfChange(context.Background(), change); !errors.Is(err, test.want) {
				t.Errorf("change on member %d in term %d: error is %v, want %v", test.node.id, test.term, err, test.want)
			}
		}
		c.waitFor("two voters", func() bool { return len(leader.Status().Voters) == 2 })
	})
}

// A follower that was stopped for a long time receives a snapshot. The size of the log
// is limited.
func TestSnapshots(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{SnapshotBytes: 4 << 10, CacheBytes: 1 << 10, CatchUpBytes: 1 << 10})
		defer c.stop()
		leader := c.leader()
		stopped := c.after(leader)
		if err := stopped.stop(); err != nil {
			t.Fatal(err)
		}
		var commands []string
		propose := func(n *testNode) {
			cmd := fmt.Sprint("command ", len(commands))
			commands = append(commands, cmd)
			c.propose(n, cmd)
		}
		for range 2000 {
			propose(leader)
		}
		c.waitFor("the log to be truncated", func() bool { return leader.log.FirstIndex() > 1000 })
		if s := leader.Status(); s.LastIndex-s.FirstIndex > 1000 {
			t.Errorf("the log has entries %d to %d, want at most 1000", s.FirstIndex, s.LastIndex)
		}
		if n := len(leader.snaps.List()); n > 2 {
			t.Errorf("there are %d snapshots, want at most 2", n)
		}
		stopped.restart(t)
		c.checkCommands(commands)
		if first := stopped.log.FirstIndex(); first < 1000 {
			t.Errorf("the follower's log starts at entry %d, want an entry after 1000", first)
		}
		for range 3 {
			for _, n := range c.nodes {
				if err := n.stop(); err != nil {
					t.Fatal(err)
				}
				n.restart(t)
				propose(n)
			}
		}
		c.checkCommands(commands)
		meta, err := leader.Snapshot(context.Background())
		if err != nil {
			t.Fatal(err)
		}
		if newest := leader.snaps.List()[0].Index; meta.Index != newest {
			t.Errorf("Snapshot returned index %d, but the newest snapshot has index %d", meta.Index, newest)
		}
	})
}

func TestDamagedSnapshotIsSkipped(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		defer c.stop()
		n := c.nodes[1]
		c.propose(n, "a")
		for _, cmd := range []string{"b", "c"} {
			if _, err := n.Snapshot(context.Background()); err != nil {
				t.Fatal(err)
			}
			c.propose(n, cmd)
		}
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
		n.snaps.Data[n.snaps.List()[0].Index] = []byte("damaged")
		n.restart(t)
		c.checkCommands([]string{"a", "b", "c"})
	})
}

func TestChangeRightAfterFailure(t *testing.T) {
	for name, fail := range map[string]func(*testCluster, *testNode){
		"link": func(c *testCluster, n *testNode) { c.setIsolated(n, true) },
		"disk": func(_ *testCluster, n *testNode) { n.setDiskDelay(time.Minute) },
	} {
		for _, voters := range []int{1, 3} {
			t.Run(fmt.Sprint(name, voters), func(t *testing.T) {
				virtualTime(t, func(t *testing.T) {
					c := startCluster(t, voters, Options{})
					defer c.stop()
					leader, change := c.leader(), MemberChange{Kind: AddVoter, ID: 2}
					if voters == 1 {
						c.change(leader, "add", MemberChange{Kind: AddLearner, ID: 2})
						c.add(2).start(t)
					} else {
						change = MemberChange{Kind: RemoveMember, ID: c.after(c.after(leader)).id}
					}
					time.Sleep(10 * time.Second)
					fail(c, c.after(leader))
					if _, err := leader.ProposeConfChange(t.Context(), ConfChange{Members: []MemberChange{change}}); err == nil {
						t.Fatal("the majority now needs the failed member")
					}
					c.propose(leader, "after")
				})
			})
		}
	}
}

// After a start, the followers can connect to each other later than to the leader.
func TestRemovalWaitsForALink(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		leader := c.leader()
		a := c.after(leader)
		b := c.after(a)
		remove := func() error {
			_, err := a.ProposeConfChange(t.Context(), ConfChange{Members: []MemberChange{{Kind: RemoveMember, ID: leader.id}}})
			return err
		}
		c.net.setConnected(a.id, b.id, false)
		time.Sleep(5 * time.Second)
		if err := remove(); !errors.Is(err, ErrChangePending) {
			t.Errorf("without the link: got %v, want %v", err, ErrChangePending)
		}
		c.net.setConnected(a.id, b.id, true)
		c.waitFor("the removal", func() bool { return remove() == nil })
	})
}
