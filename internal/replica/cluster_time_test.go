package replica

import (
	"context"
	"testing"
	"time"
)

// AdvanceTime has no effect on elections, and the next leader continues from the new
// cluster time.
func TestAdvanceTime(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		leader := c.leader()
		c.propose(leader, "before")
		term := leader.Status().Term
		hour := time.Hour.Milliseconds()
		for _, n := range c.nodes {
			n.AdvanceTime(hour)
		}
		leader.AdvanceTime(time.Minute.Milliseconds()) // has no effect: the cluster time is later
		c.waitFor("the cluster time to advance", func() bool { return leader.Leadership().Time >= hour })
		c.propose(leader, "after")
		if got, limit := leader.Leadership().Time, hour+time.Minute.Milliseconds(); got > limit {
			t.Errorf("cluster time is %d, want at most %d", got, limit)
		}
		time.Sleep(time.Minute)
		if s := leader.Status(); s.Role != Leader || s.Term != term {
			t.Errorf("the member is %v in term %d, want leader in term %d", s.Role, s.Term, term)
		}
		if err := leader.TransferLeader(context.Background(), 0); err != nil {
			t.Fatal(err)
		}
		next := c.leader()
		if next == leader {
			t.Fatal("leadership did not move")
		}
		c.propose(next, "new leader")
		c.waitFor("the cluster time of the new leader", func() bool { return next.Leadership().Time >= hour })
	})
}
