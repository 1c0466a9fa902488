package simulator

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/kv"
)

// contactTimes contains virtual times of one member: when it last received a message from each
// other member, and when it last became leader.
type contactTimes struct {
	received    map[uint64]int64
	leaderSince int64
	commits     commitAges // since then
}

// recordContact records a message from a member.
func (m *member) recordContact(id uint64) {
	if m.contacts.received == nil {
		m.contacts.received = map[uint64]int64{}
	}
	m.contacts.received[id] = m.sim.loop.now
}

// checkAction checks that a membership change of the autopilot is safe.
func (s *simulation) checkAction(p *process, a *autopilot.Action) {
	conf := p.member.expectedLog.conf
	newVoters := slices.Clone(conf.GetVoters())
	// A promoted learner must not lag behind or be known to be dead.
	for _, id := range a.Promote {
		m := s.memberByID(uint64(id))
		newVoters = append(newVoters, m.id)
		if last, due := m.expectedLog.written.last(), p.member.contacts.commits.due; last < due {
			violate("%s promotes %s, whose log ends at %d, but entry %d is overdue", p.member, m, last, due)
		}
		if p.member.knowsLossOf(m) {
			violate("%s promotes %s, which has stopped permanently and sent its last message %v ago", p.member, m, time.Duration(s.loop.now-p.member.contacts.received[m.id]))
		}
	}
	// A removed member must have announced its stop, or have been failing for long enough to count
	// as dead.
	for _, id := range a.Remove {
		m := s.memberByID(uint64(id))
		newVoters = slices.DeleteFunc(newVoters, func(v uint64) bool { return v == m.id })
		silence := time.Duration(s.loop.now - max(p.member.contacts.received[m.id], p.member.contacts.leaderSince))
		for _, peer := range p.core.Peers().List {
			if peer.ID == m.id && slices.Contains(conf.GetVoters(), m.id) {
				silence = max(silence, peer.FailedFor)
			}
		}
		minSilence := s.settings.autopilot.deadAfter
		if slices.ContainsFunc(a.Promote, func(id kv.MemberID) bool { return s.memberByID(uint64(id)).name() == m.name() }) {
			minSilence = 2 * s.settings.election
		}
		if float64(silence) < 0.9*float64(minSilence) && !m.announcedStop {
			violate("%s removes %s, which sent its last message %v ago (leader since %v)", p.member, m, silence, time.Duration(p.member.contacts.leaderSince))
		}
	}
	newVoters = slices.DeleteFunc(newVoters, func(v uint64) bool { return slices.Contains(a.Demote, kv.MemberID(v)) })
	if shape := s.settings.autopilot.shape; shape != nil && len(a.Demote) > len(a.Promote) && len(newVoters) >= shape.voters {
		return // the tolerance may decrease, because the operator has lowered the number of voters
	}
	if oldTolerance, newTolerance := p.member.failureTolerance(conf.GetVoters()), p.member.failureTolerance(newVoters); newTolerance < oldTolerance {
		violate("%s reduces the failure tolerance to %d failures, from %d: %s", p.member, newTolerance, oldTolerance, a.Reason)
	}
}

// knowsLossOf reports whether this member has had enough time to notice that the other member has
// stopped for good.
func (m *member) knowsLossOf(other *member) bool {
	return other.retired && time.Duration(m.sim.loop.now-m.contacts.received[other.id]) > 2*m.sim.settings.election
}

// failureTolerance returns how many more voters can fail before the cluster loses its quorum. It
// ignores failures that this member has had no time to detect.
func (m *member) failureTolerance(voters []uint64) int {
	available := 0
	for _, id := range voters {
		if !m.knowsLossOf(m.sim.memberByID(id)) {
			available++
		}
	}
	return available - len(voters)/2 - 1
}

// checkVoters reports a violation if the number of voters is even, or if two voters have the same
// name. It checks this only if the autopilot is enabled.
func (s *simulation) checkVoters(conf *raftpb.ConfState) {
	if !s.settings.autopilot.enabled {
		return
	}
	names := map[string]bool{}
	for _, id := range conf.GetVoters() {
		name := s.memberByID(id).name()
		if names[name] {
			violate("two voters have the name %s", name)
		}
		names[name] = true
	}
	if len(conf.GetVoters())%2 == 0 && !s.options.Lasting {
		violate("even number of voters: %x", conf.GetVoters())
	}
}

// checkMembership reports a violation if the autopilot has left work undone at the end of a run.
// For example, it has not promoted a learner that could replace a dead voter, or that is needed to
// reach the target number of voters.
func (s *simulation) checkMembership() {
	if !s.settings.autopilot.enabled {
		return
	}
	leader := s.leader()
	if leader == nil {
		violate("no leader at the end")
	}
	voters, lost, learners := s.conf.GetVoters(), 0, 0
	for _, id := range voters {
		if s.memberByID(id).retired {
			lost++
		}
	}
	for _, id := range s.conf.GetLearners() {
		if m := s.memberByID(id); m.retired {
			violate("%s has stopped permanently, but is still a learner", m)
		}
		learners++
	}
	target := leader.process.machine.VoterTarget()
	if lost > 0 && learners > 0 || lost == 0 && len(voters) < target && learners > len(voters)%2 {
		violate("autopilot has not finished: %d voters, %d of them stopped permanently, %d learners, %d voters required", len(voters), lost, learners, target)
	}
}
