package member

import (
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// A follower stores both entries of a joint change, and crashes before it stores their commit
// index. It must not be elected by a majority of the old voters.
func TestVoterCampaignsTwoConfigurationsBehind(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		const leader, follower, oldVoter = 0, 1, 2
		c := newTestCluster(t, 3)
		c.openAll()
		newVoter := c.openNew()
		c.waitLearner(newVoter)
		c.lead(leader)
		c.put(follower, "common")
		c.waitStatus(leader, "survives 1 failure")

		c.kill(follower)
		poll.Until(t, "the learner has replaced the old voter", func() bool {
			c.close(oldVoter) // hands its vote to the learner, unless the learner is not ready for it
			s := c.nodes[leader].replica.Status()
			if len(s.Learners) == 1 && s.Learners[0] != uint64(c.nodes[newVoter].id) {
				return true
			}
			c.open(oldVoter)
			return false
		})
		c.put(leader, "follows the change")
		last := c.nodes[leader].wal.LastIndex()
		c.start(follower)
		poll.Until(t, "the follower has caught up", func() bool { return c.nodes[follower].wal.LastIndex() >= last })
		c.kill(follower)

		c.put(leader, "acknowledged")
		c.kill(leader)
		c.kill(newVoter)
		c.start(follower)
		c.start(oldVoter)
		poll.Until(t, "the follower has given up, or has a leader", func() bool {
			s := c.nodes[follower].replica.Status()
			return s.Leaderless || s.Leader != 0
		})
		if s := c.nodes[follower].replica.Status(); s.Leader != 0 {
			t.Fatalf("the old voters have elected %x in term %d", s.Leader, s.Term)
		}
		c.open(newVoter)
		c.waitReady(follower)
		checkValue(t, c.nodes[follower], "acknowledged", "1")
	})
}
