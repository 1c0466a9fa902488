package autopilot

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// This file selects the members that vote and lead. Members without a zone count as one zone.

// distanceStep is the smallest difference in round-trip time that makes one member count as more
// distant than another. Round trips within a region are shorter than this, and most round trips
// between regions are longer.
const distanceStep = 10 * time.Millisecond

func distance(m *Member) int { return int(m.RoundTrip / distanceStep) }

func inZone(members []*Member, zone string) (n int) {
	for _, m := range members {
		if m.Zone == zone {
			n++
		}
	}
	return n
}

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}

// lowest returns the member with the lowest sort key, or nil if members is empty. Sort keys are
// compared lexicographically. In a tie, the first member wins.
func lowest(members []*Member, key func(*Member) []int) *Member {
	if len(members) == 0 {
		return nil
	}
	return slices.MinFunc(members, func(a, b *Member) int { return slices.Compare(key(a), key(b)) })
}

func (v *View) inLeaderZone(m *Member) bool { return v.LeaderZone != "" && m.Zone == v.LeaderZone }

// mostUseful returns the learner that is the best one to promote, given the current voters. It
// returns nil if there is none.
func (c *cluster) mostUseful(learners, voters []*Member) *Member {
	return lowest(learners, func(m *Member) []int {
		return []int{
			inZone(voters, m.Zone),    // in the zone with the fewest voters
			-oneIf(c.inLeaderZone(m)), // in the leader zone
			distance(m),               // near the leader
		}
	})
}

// leastUseful returns the best voter to demote, or nil if there is none. A voter m is a candidate
// only if selected(m) is true and m is not the leader.
func (c *cluster) leastUseful(voters []*Member, selected func(*Member) bool) *Member {
	candidates := slices.DeleteFunc(slices.Clone(voters), func(m *Member) bool {
		mayLoseVote := c.canStay(m) || c.isDead(m) // a voter that cannot stay as a learner would be removed
		return m.ID == c.Self || !selected(m) || !mayLoseVote
	})
	return lowest(candidates, func(m *Member) []int {
		return []int{
			-oneIf(c.isDead(m)),           // dead
			oneIf(c.works(m)),             // not working
			-oneIf(m.NeverVote),           // should never vote
			-inZone(voters, m.Zone),       // in the zone with the most voters
			oneIf(c.inLeaderZone(m)),      // outside the leader zone
			oneIf(m.ID == c.LastPromoted), // not the newest voter
			-distance(m),                  // far from the leader
		}
	})
}

// moveVote replaces a running voter with a better placed learner. The goals are, most important
// first:
//   - No member with NeverVote is a voter.
//   - The voters are spread evenly over the zones.
//   - The preferred zone for the leader has a voter.
//
// A swap never harms a more important goal, so the swaps come to an end.
func (c *cluster) moveVote(d *Decision) *Action {
	if c.workingVoters < len(c.voters) {
		return nil
	}
	steady := slices.DeleteFunc(slices.Clone(c.promotable), func(m *Member) bool { return !m.Steady })
	if from, to, why := c.betterVoter(steady); to != nil {
		return &Action{Promote: ids(to), Demote: ids(from), Reason: fmt.Sprintf("%s takes the vote of %s, %s", label(to), label(from), why)}
	}
	if from, to, why := c.betterVoter(c.promotable); to != nil {
		d.explain("%s takes the vote of %s when it has responded for %s, %s", label(to), label(from), kv.FormatDuration(c.steadyAfter()), why)
		return nil
	}
	for _, m := range c.voters {
		if m.NeverVote {
			d.explain("%s should never vote, and loses its vote when a learner can take it and another member is the leader", label(m))
		}
	}
	return nil
}

// betterVoter looks for a voter that a learner should replace, for example to spread the voters
// over the zones. It returns the voter, the learner and the reason. The learner is nil if no
// replacement would help.
func (c *cluster) betterVoter(learners []*Member) (from, to *Member, why string) {
	from = c.leastUseful(c.voters, func(m *Member) bool { return m.NeverVote })
	if from != nil {
		return from, c.mostUseful(learners, without(c.voters, from)), "which should never vote"
	}
	from = c.leastUseful(c.voters, func(*Member) bool { return true })
	to = c.mostUseful(learners, c.voters)
	switch {
	case from == nil || to == nil:
	case inZone(c.voters, from.Zone) > inZone(c.voters, to.Zone)+1:
		return from, to, "to spread the voters over the zones"
	case c.inLeaderZone(to) && inZone(c.voters, to.Zone) == 0:
		return from, to, "so that the leader can be in zone " + c.LeaderZone
	}
	return nil, nil, ""
}

// misplacement returns a penalty for making m the leader; 0 is best. Being outside the preferred
// zone for leaders adds 1. The flag NeverVote adds 2.
func (v *View) misplacement(m *Member) int {
	return 2*oneIf(m.NeverVote) + oneIf(v.LeaderZone != "" && !v.inLeaderZone(m))
}

func (v *View) find(id kv.MemberID) *Member {
	if i := slices.IndexFunc(v.Members, func(m Member) bool { return m.ID == id }); i >= 0 {
		return &v.Members[i]
	}
	return nil
}

// Successors returns the reachable voters that should lead instead of the current leader. For
// example, they are in the preferred zone, and the leader is not; see [View.misplacement]. The
// result is usually empty.
func (v *View) Successors() (voters []*Member) {
	self := v.find(v.Self)
	if self == nil {
		return nil
	}
	for i := range v.Members {
		m := &v.Members[i]
		isBetterPlaced := v.misplacement(m) < v.misplacement(self)
		if !m.Learner && v.inContact(m) && isBetterPlaced {
			voters = append(voters, m)
		}
	}
	return voters
}

// moveLeader transfers the leadership to a voter that is better placed, for example in the
// preferred zone. That voter must have been healthy for some time, be caught up, and be able to
// lead. The placement is only a preference: any voter can still win an election.
func (c *cluster) moveLeader(d *Decision) *Action {
	self := c.find(c.Self)
	if self == nil || c.misplacement(self) == 0 {
		return nil
	}
	why := "the leader is not in zone " + c.LeaderZone
	if self.NeverVote {
		why = "the leader should never vote"
	}
	candidates := c.Successors()
	ready := slices.DeleteFunc(slices.Clone(candidates), func(m *Member) bool { return !m.Steady || !m.CaughtUp || m.CannotLead })
	next := cmp.Or(c.bestLeader(ready), c.bestLeader(candidates))
	switch {
	case next == nil && !self.NeverVote:
		d.explain("%s, and no voter of that zone responds", why)
	case next == nil:
	case next.Standing.Pause > 0:
		left := kv.FormatDuration(next.Standing.Pause.Truncate(time.Second) + time.Second)
		d.explain("%s, but the leader has changed recently: %s must wait for another %s", why, label(next), left)
	case next.CannotLead:
		d.explain("%s, but %s is not healthy, or has recently given up the leadership because of its disk or network", why, label(next))
	case !next.Steady || !next.CaughtUp:
		d.explain("%s: %s takes over when it has responded for %s and has caught up", why, label(next), kv.FormatDuration(c.steadyAfter()))
	default:
		return &Action{Leader: next.ID, Reason: fmt.Sprintf("%s: %s takes over", why, label(next))}
	}
	return nil
}

// bestLeader returns the voter that would be the best leader according to [replica.Standing], or
// nil if there is none.
func (v *View) bestLeader(voters []*Member) *Member {
	if len(voters) == 0 {
		return nil
	}
	standing := func(m *Member) replica.Standing {
		s := m.Standing
		s.Rank = v.Rank(m.ID)
		return s
	}
	return slices.MaxFunc(voters, func(a, b *Member) int { return standing(a).Compare(standing(b)) })
}

// Rank rates a voter as a candidate for leader; lower is better. Voters in the preferred zone rank
// best. Ties go to the voter with the shortest round trip to the current leader. See
// [replica.Standing.Rank].
//
// Rank reads only the fields Member and RoundTrip of each element of v.Members.
func (v *View) Rank(id kv.MemberID) int {
	const maxDistance = 1000
	m := cmp.Or(v.find(id), &Member{})
	return v.misplacement(m)*(maxDistance+1) + min(distance(m), maxDistance)
}

// steadyAfter returns how long a member must be healthy without interruption before it may replace
// a running voter or a running leader.
func (v *View) steadyAfter() time.Duration { return min(10*v.ContactTimeout, v.DeadAfter) }

// Contacts tracks how long each member has been healthy and in contact with this leader. It uses
// this time to set [Member.Steady]. The purpose is to keep a repeatedly crashing member from
// replacing a working voter or leader. The zero value is ready to use.
type Contacts struct {
	term  kv.Term
	since map[kv.MemberID]time.Duration
}

// Update marks the members in v that have worked long enough without interruption
// ([Member.Steady]). Call it before each decision of the autopilot. The time must come from a
// monotonic clock.
func (c *Contacts) Update(v *View, now time.Duration) {
	since := map[kv.MemberID]time.Duration{}
	for i := range v.Members {
		m := &v.Members[i]
		m.Steady = false
		if !v.works(m) {
			continue
		}
		start, ok := c.since[m.ID]
		if !ok || c.term != v.Term {
			start = now
		}
		since[m.ID] = start
		m.Steady = now-start >= v.steadyAfter()
	}
	c.term = v.Term
	c.since = since
}
