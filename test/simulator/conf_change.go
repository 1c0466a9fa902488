package simulator

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/machine"
)

// faultConfChange changes the membership. It removes a lost voter, adds a learner, promotes a
// learner, or removes a member.
func (s *simulation) faultConfChange() {
	m := s.leader()
	if m == nil || m.paused {
		return
	}
	conf := m.expectedLog.conf
	for _, other := range s.members {
		if other.retired && other != m && slices.Contains(conf.GetVoters(), other.id) {
			s.changeMember(m, other, machine.RemoveMember)
			return
		}
	}
	if len(conf.GetLearners()) > 0 && len(conf.GetVoters()) > 1 && s.faultRand.chance(0.3) {
		learner := s.memberByID(conf.GetLearners()[0])
		s.replaceVoter(m, learner, s.memberByID(conf.GetVoters()[s.faultRand.IntN(len(conf.GetVoters()))]))
		return
	}
	if len(conf.GetLearners()) > 0 {
		learner := s.memberByID(conf.GetLearners()[s.faultRand.IntN(len(conf.GetLearners()))])
		s.changeMember(m, learner, pick(s.faultRand, machine.PromoteMember, machine.PromoteMember, machine.RemoveMember))
		return
	}
	switch voters := len(conf.GetVoters()); {
	case len(s.members) < maxMembers && (voters < 5 && s.faultRand.chance(0.5) || voters == 1):
		s.changeMember(m, s.addMember(), machine.AddMember)
	case voters > 1:
		s.changeMember(m, s.memberByID(conf.GetVoters()[s.faultRand.IntN(voters)]), machine.RemoveMember)
	}
}

// canRequest reports whether the members with intact data remain a majority during and after a
// membership change. The leader cannot check this, because injected disk damage stays unnoticed
// until a restart.
func (s *simulation) canRequest(changes ...*raftpb.ConfChangeSingle) bool {
	return s.canFinish(changes, (*member).isIntact)
}

func promotionOf(m *member) *raftpb.ConfChangeSingle {
	return &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(m.id)}
}

func removalOf(m *member) *raftpb.ConfChangeSingle {
	return &raftpb.ConfChangeSingle{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(m.id)}
}

// changeMember proposes to add, promote or remove one member. The leader proposes the change.
func (s *simulation) changeMember(leader, target *member, op machine.MemberOp) {
	if op == machine.RemoveMember && !s.canRequest(removalOf(target)) || op == machine.PromoteMember && !s.canRequest(promotionOf(target)) {
		return
	}
	kind := map[machine.MemberOp]core.ChangeKind{
		machine.AddMember:     core.AddLearner,
		machine.PromoteMember: core.AddVoter,
		machine.RemoveMember:  core.RemoveMember,
	}[op]
	s.logf("membership change: %s %v (%x)", target, [...]string{"", "add", "promote", "remove"}[op], target.id)
	change := &core.ConfChange{
		Members: []core.MemberChange{{Kind: kind, ID: target.id}},
		Context: machine.EncodeMembers(nil, machine.MemberChange{Op: op, Member: memberRecord(target, op == machine.AddMember)}),
	}
	if op == machine.AddMember {
		s.loop.after(s.faultDuration()/10, target.start)
	}
	leader.proposeConfChange(change, func(err error) {
		if err == nil && op == machine.RemoveMember && s.faultRand.chance(0.5) {
			leader.process.destroyWhenComplete(target)
		}
	})
}

// replaceVoter promotes a learner and removes a voter in one change, which requires a joint
// configuration.
func (s *simulation) replaceVoter(leader, learner, voter *member) {
	if !s.canRequest(promotionOf(learner), removalOf(voter)) {
		return
	}
	s.logf("membership change: promote %s and remove %s", learner, voter)
	leader.proposeConfChange(&core.ConfChange{
		Members: []core.MemberChange{{Kind: core.AddVoter, ID: learner.id}, {Kind: core.RemoveMember, ID: voter.id}},
		Context: machine.EncodeMembers(nil,
			machine.MemberChange{Op: machine.PromoteMember, Member: memberRecord(learner, false)},
			machine.MemberChange{Op: machine.RemoveMember, Member: memberRecord(voter, false)}),
	}, func(err error) {
		if err == nil && s.faultRand.chance(0.5) {
			leader.process.destroyWhenComplete(voter)
		}
	})
}

func (m *member) proposeConfChange(change *core.ConfChange, done func(error)) {
	s, p := m.sim, m.process
	m.deliver(m.generation, func() {
		calls := &p.proposals
		calls.lastConfChange++
		if calls.confChanges == nil {
			calls.confChanges = map[uint64]callback{}
		}
		calls.confChanges[calls.lastConfChange] = func(res any, err error) {
			s.logf("membership change at %s: %s", m, describeResponse(res, err, false))
			if err == nil {
				s.stats.confChanges++
			}
			done(err)
		}
		p.step(core.Input{Kind: core.InputConfChange, ID: calls.lastConfChange, Change: change})
	})
}
