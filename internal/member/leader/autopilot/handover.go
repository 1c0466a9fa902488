package autopilot

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// This file handles planned stops. A member announces its departure, and runs on while [View.Needs] it.

func departs(m *Member) bool { return m.Departure != replica.Staying }

// Needs reports whether a member that wants to stop or leave should wait.
func (v *View) Needs(id kv.MemberID) bool {
	c, m := newCluster(v), v.find(id)
	switch {
	case m == nil || !v.Enabled || c.responding < quorum(len(c.voters)):
		return false
	case v.ChangePending || v.Unsettled || !departs(m): // until its announcement arrives, a learner can still be promoted
		return true
	case m.Learner:
		return false
	}
	// If the stop would cost the majority, also wait for a learner with a high round-trip time: the first samples can be too high.
	return slices.ContainsFunc(c.heirs(m), func(heir *Member) bool { return c.suits(heir, m) || c.losesMajority() })
}

// heirs returns the learners that can take the vote of a departing voter when they have caught up.
func (c *cluster) heirs(voter *Member) []*Member {
	// Below level 3, the learner is promoted first, and the voter then removes itself.
	promoteFirst := !c.CanDemote && voter.Departure == replica.Leaving && c.inContact(voter) && len(c.voters)%2 == 1
	if !departs(voter) || !c.canStay(voter) && !promoteFirst {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(c.learners), func(m *Member) bool {
		hopeless := m.Fault != replica.NoFault && m.Fault < replica.FaultApply || m.Fault == replica.FaultSilent ||
			m.Fault == replica.FaultMemory
		return !c.inContact(m) || !mayVote(m) || departs(m) || hopeless ||
			slices.ContainsFunc(c.voters, func(o *Member) bool { return o != voter && o.Name == m.Name })
	})
}

func (c *cluster) losesMajority() bool {
	staying := 0
	for _, m := range c.voters {
		staying += oneIf(c.works(m) && !departs(m))
	}
	return staying < quorum(len(c.voters))
}

// suits reports whether the cluster keeps its shape if the heir takes the vote. A voter that only stops usually returns soon.
func (c *cluster) suits(heir, voter *Member) bool {
	others := without(c.voters, voter)
	near := slices.ContainsFunc(c.voters, func(m *Member) bool { return heir.RoundTrip < m.RoundTrip+distanceStep })
	return voter.Departure == replica.Leaving || near && (inZone(others, heir.Zone) <= inZone(others, voter.Zone) || c.losesMajority())
}

// handOver gives the vote of a departing voter to a learner. Voters that still run are first, and the leader is the last
// of these, so that the leadership moves only once.
func (c *cluster) handOver(*Decision) *Action {
	heirOf := func(voter *Member) *Member {
		ready := slices.DeleteFunc(c.heirs(voter), func(m *Member) bool { return !m.CaughtUp || !c.suits(m, voter) })
		return c.mostUseful(ready, without(c.voters, voter))
	}
	voter := lowest(c.voters, func(m *Member) []int {
		return []int{oneIf(heirOf(m) == nil), oneIf(!c.works(m)), oneIf(m.ID == c.Self)}
	})
	heir := heirOf(voter)
	if heir == nil {
		return nil
	}
	action := &Action{Promote: ids(heir), Reason: fmt.Sprintf("%s stops: %s takes its vote", label(voter), label(heir))}
	if !c.CanDemote {
		return action
	}
	action.Demote = ids(voter)
	if voter.ID == c.Self {
		return cmp.Or(c.yield(voter), action)
	}
	return action
}

// yield transfers the leadership to a voter that stays, if there is one. A leader that stops cannot wait for a pause.
func (c *cluster) yield(self *Member) *Action {
	next := c.bestLeader(slices.DeleteFunc(without(c.voters, self), func(m *Member) bool { return m.CannotLead }))
	if next == nil {
		return nil
	}
	return &Action{Leader: next.ID, Reason: fmt.Sprintf("%s stops: %s takes over", label(self), label(next))}
}
