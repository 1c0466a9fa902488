package simulator

import (
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// hasRemoved reports whether the process has applied the removal of a member.
func (p *process) hasRemoved(id uint64) bool { return p.machine.Removed(kv.MemberID(id)) }

// rejects reports whether the transport of the process exchanges no messages with a member.
func (p *process) rejects(id uint64) bool { return p.hasRemoved(id) && !p.member.state.HasVote(id) }

// noticeRemovals finds the members whose removal this process has applied. Each of them that is running starts to wait for the
// confirmation of its removal, see watchRemoval.
func (p *process) noticeRemovals() {
	for _, m := range p.member.sim.members {
		if m.removed || !p.hasRemoved(m.id) {
			continue
		}
		m.removed = true
		if m.running() {
			m.process.watchRemoval()
		}
	}
}

// watchRemoval ends a removed member as soon as a peer confirms that the removal is complete.
func (p *process) watchRemoval() {
	m, s := p.member, p.member.sim
	p.after(s.settings.election/50, func() {
		if s.clientsStopped {
			return
		}
		for _, peer := range s.members {
			if peer == m || !m.reaches(peer) || !peer.process.hasRemoved(m.id) {
				continue
			}
			if peer.state.Complete >= peer.process.applyLoop.confIndex {
				p.endAfterRemoval(peer)
				return
			}
		}
		p.watchRemoval()
	})
}

// endAfterRemoval saves the removal that a peer has confirmed. The next start decides whether the member joins again.
func (p *process) endAfterRemoval(peer *member) {
	m, s := p.member, p.member.sim
	s.logf("%s ends, because %s has confirmed its removal", m, peer)
	m.knowsRemoval = true
	cause := peer.process.machine.RemovalOf(kv.MemberID(m.id))
	// Below feature level 3, the cause of a removal is not stored. In a run with the autopilot, the cause must then be an
	// absence, because no operator removes members in such a run.
	wasAbsent := cause == machine.RemovedWhileAbsent || cause == machine.RemovedForUnknownCause && s.settings.autopilot.enabled
	p.file.Left = true
	if wasAbsent {
		p.file.RejoinAt = []string{peer.addr()}
	}
	p.saveAndEnd()
}

// saveAndEnd saves a reason why the member must not use its ID again, and ends the process. A supervisor restarts it at once.
func (p *process) saveAndEnd() {
	m := p.member
	if p.saveFile() == nil {
		m.retired = true
	}
	m.crash(crashKill)
	m.sim.loop.after(0, m.start)
}

// destroyWhenComplete simulates an operator who deletes the machine of the removed member as soon as this process reports that
// the removal is complete.
func (p *process) destroyWhenComplete(removed *member) {
	m := p.member
	applied, _ := p.machine.Hash()
	complete := func() bool { return m.state.Complete >= applied }
	p.await(stopLimit, complete, func() {
		if complete() {
			m.sim.logf("the operator deletes %s", removed)
			removed.loseData()
		}
	})
}
