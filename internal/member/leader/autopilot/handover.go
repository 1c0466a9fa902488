package autopilot

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// This file handles planned stops. A member announces its departure to the leader, and continues to
// run while [View.Needs] returns true. An heir is a learner that can take the vote of such a
// member.

func departs(m *Member) bool { return m.Departure != replica.Staying }

// Needs reports whether the member id, which has announced that it will stop or leave, should keep
// running for now because the cluster still needs it.
func (v *View) Needs(id kv.MemberID) bool {
	// A release is final, so one late message must not cause it: also decide as if all members were
	// in contact that are not yet out of contact.
	patient := *v
	patient.ContactTimeout *= 2
	return v.needsNow(id) || patient.needsNow(id)
}

func (v *View) needsNow(id kv.MemberID) bool {
	c := newCluster(v)
	m := v.find(id)
	switch {
	case m == nil || !v.Enabled || !c.hasMajorityInContact(): // no handover can happen
		return false
	case v.ChangePending || v.Unsettled: // the last change may still need the vote of the member
		return true
	case !departs(m): // its announcement has not arrived, so the autopilot could still promote it
		return true
	case m.Learner:
		return false
	}
	return slices.ContainsFunc(c.heirs(m), func(heir *Member) bool { return c.suits(heir, m) })
}

// HasMajority reports whether a quorum will remain once all announced shutdowns have happened.
func (v *View) HasMajority() bool {
	voters := newCluster(v).voters
	remaining := 0
	for _, m := range voters {
		canCommit := v.inContact(m) && !hasLastingFault(m)
		// Count the working voters that are not about to stop. This includes a voter that has asked
		// to be removed, because it runs until its removal.
		remaining += oneIf(canCommit && m.Departure != replica.Stopping)
	}
	return remaining >= quorum(len(voters))
}

// heirs returns the learners that could replace a voter that wants to stop or leave. These learners
// may still have to catch up first.
func (c *cluster) heirs(voter *Member) []*Member {
	if !departs(voter) || !c.canStay(voter) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(c.learners), func(m *Member) bool { return !c.isHeir(m, voter) })
}

func (c *cluster) isHeir(learner, voter *Member) bool {
	if !c.isCandidate(learner) || departs(learner) || hasLastingFault(learner) {
		return false
	}
	hasNameOfOtherVoter := slices.ContainsFunc(c.voters, func(o *Member) bool { return o != voter && o.Name == learner.Name })
	return !hasNameOfOtherVoter
}

// hasLastingFault reports whether the learner has a fault that catching up will not fix, such as a
// storage fault. Waiting for such a learner to replace a voter would be pointless.
func hasLastingFault(learner *Member) bool {
	hasStorageFault := learner.Fault != replica.NoFault && learner.Fault < replica.FaultApply // includes the quarantine
	return hasStorageFault || learner.Fault == replica.FaultSilent || learner.Fault == replica.FaultMemory
}

// losesMajority reports whether the cluster is about to lose its majority. It counts only the
// healthy voters that have not announced that they will stop or leave.
func (c *cluster) losesMajority() bool {
	staying := 0
	for _, m := range c.voters {
		staying += oneIf(c.works(m) && !departs(m))
	}
	return staying < quorum(len(c.voters))
}

// suits reports whether a learner (heir) is a good replacement for the voter. Distance and zones
// are only preferences, which must never cost the majority.
func (c *cluster) suits(heir, voter *Member) bool {
	if voter.Departure == replica.Leaving || c.losesMajority() {
		return true
	}
	// Check that the learner is not much farther from the leader than the current voters. The
	// stopping voter will probably be back soon, so replacing it is not worth a higher latency or a
	// worse spread over zones.
	isNear := slices.ContainsFunc(c.voters, func(m *Member) bool { return heir.RoundTrip < m.RoundTrip+distanceStep })
	others := without(c.voters, voter)
	keepsSpread := inZone(others, heir.Zone) <= inZone(others, voter.Zone)
	return isNear && keepsSpread
}

// handOver plans to promote a learner in place of a voter that wants to stop or leave.
func (c *cluster) handOver(*Decision) *Action {
	heirOf := func(voter *Member) *Member {
		ready := slices.DeleteFunc(c.heirs(voter), func(m *Member) bool { return !m.CaughtUp || !c.suits(m, voter) })
		return c.mostUseful(ready, without(c.voters, voter))
	}
	// Replace healthy followers before the leader, so that the leadership moves only once.
	// Unhealthy voters come last.
	voter := lowest(c.voters, func(m *Member) []int {
		return []int{
			oneIf(heirOf(m) == nil), // voters with an heir first
			oneIf(!c.works(m)),
			oneIf(m.ID == c.Self),
		}
	})
	heir := heirOf(voter)
	if heir == nil {
		return nil
	}
	action := &Action{
		Promote: ids(heir), Demote: ids(voter), Urgent: c.losesMajority(),
		Reason: fmt.Sprintf("%s stops: %s takes its vote", label(voter), label(heir)),
	}
	if voter.ID == c.Self {
		return cmp.Or(c.yield(voter), action)
	}
	return action
}

// yield returns an action that transfers the leadership to the best other voter, or nil if no other
// voter can lead. It ignores the usual minimum time between two leadership transfers, because a
// leader that is stopping cannot wait.
func (c *cluster) yield(self *Member) *Action {
	next := c.bestLeader(slices.DeleteFunc(without(c.voters, self), func(m *Member) bool { return m.CannotLead }))
	if next == nil {
		return nil
	}
	return &Action{Leader: next.ID, Reason: fmt.Sprintf("%s stops: %s takes over", label(self), label(next))}
}
