package replica

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// The only voter reads without a quorum round. This must end with the second voter, and when the
// member stops.
func TestReadsOfTheOnlyVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		defer c.stop()
		first := c.leader()
		c.propose(first, "a")
		c.readIndex(first)
		if !first.Status().OnlyVoter {
			t.Error("OnlyVoter is false in a cluster of one member")
		}

		second := c.add(2)
		second.start(t)
		c.change(first, "add a learner", MemberChange{Kind: AddLearner, ID: 2})
		c.readIndex(second)
		c.change(first, "promote the learner", MemberChange{Kind: AddVoter, ID: 2})
		c.propose(first, "b")
		c.setIsolated(first, true)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := first.ReadIndex(ctx); err == nil {
			t.Error("one of two voters has served a read without the other voter")
		}

		c.setIsolated(first, false)
		c.change(c.leader(), "remove the follower", MemberChange{Kind: RemoveMember, ID: 3 - c.leader().id})
		last := c.leader()
		c.propose(last, "c")
		if err := last.stop(); err != nil {
			t.Fatal(err)
		}
		if err := last.ReadIndex(t.Context()); err == nil {
			t.Error("a stopped member has served a read")
		}
	})
}
