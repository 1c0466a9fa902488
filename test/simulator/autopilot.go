package simulator

import (
	"time"

	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

func (p *process) runAutopilot() {
	p.after(p.member.sim.settings.election, p.runAutopilot)
	p.stepAutopilot()
}

func (p *process) stepAutopilot() {
	s := p.member.sim
	view, leads := p.autopilotView()
	p.contacts.Update(&view, time.Duration(p.member.clock()))
	if !leads || p.proposals.autopilotBusy || s.clientsStopped {
		return
	}
	bug := s.bug()
	if bug.AutopilotView != nil {
		bug.AutopilotView(p, &view)
	}
	a := autopilot.Decide(view).Action
	if a == nil {
		return
	}
	for _, part := range bug.splitAction(a) {
		s.checkAction(p, part)
		p.executeAction(view.Term, part)
	}
}

// autopilotView returns the input of the autopilot. The second result is false if this member is
// not the leader.
func (p *process) autopilotView() (v autopilot.View, leads bool) {
	peers := p.core.Peers()
	if peers.Term == 0 {
		return v, false
	}
	s := p.member.sim
	v = autopilot.NewView(p.machine, &peers, s.settings.election)
	v.DeadAfter = s.settings.autopilot.deadAfter
	v.RemoveAfter = s.settings.autopilot.removeAfter
	if shape := s.settings.autopilot.shape; shape != nil {
		v.TargetVoters, v.LeaderZone = shape.voters, shape.leaderZone
	}
	// Unless this run simulates lasting failures, let a former leader lead again without the usual
	// pause. With the pause, checkShape could time out while it waits for the expected leader.
	if !s.options.Lasting {
		for i := range v.Members {
			v.Members[i].Standing.Pause = 0
		}
		return v, true
	}
	// Of the candidates for a leadership transfer, rule out those that have recently failed as a
	// leader. Outside the simulator, Membership.askSuccessors does this.
	for _, m := range v.Successors() {
		asked := s.memberByID(uint64(m.ID))
		m.CannotLead = m.CannotLead || asked.state.FailedAsLeader(asked.clock())
	}
	return v, true
}

func (p *process) executeAction(term kv.Term, a *autopilot.Action) {
	if a.Leader != 0 {
		p.member.sim.logf("%s: autopilot: %s", p.member, a.Reason)
		p.member.sim.stats.autopilotChanges++
		p.step(core.Input{Kind: core.InputTransferLeader, Peer: uint64(a.Leader)})
		return
	}
	change := confChange(term, a.Changes(p.machine)...)
	s, generation := p.member.sim, p.generation
	s.logf("%s: autopilot: %s", p.member, a.Reason)
	p.proposals.autopilotBusy = true
	free := func() {
		if p.member.generation == generation {
			p.proposals.autopilotBusy = false
		}
	}
	s.loop.after(10*s.settings.election, free)
	p.member.proposeConfChange(change, func(err error) {
		free()
		if err == nil {
			s.stats.autopilotChanges++
		}
	})
}

func confChange(term kv.Term, members ...machine.MemberChange) *core.ConfChange {
	change := &core.ConfChange{Term: uint64(term)}
	kinds := map[machine.MemberOp]core.ChangeKind{
		machine.PromoteMember: core.AddVoter, machine.DemoteMember: core.AddLearner,
		machine.RemoveMember: core.RemoveMember, machine.RemoveAbsentMember: core.RemoveMember,
	}
	for _, c := range members {
		change.Members = append(change.Members, core.MemberChange{Kind: kinds[c.Op], ID: uint64(c.Member.ID)})
	}
	change.Context = machine.EncodeMembers(nil, members...)
	return change
}
