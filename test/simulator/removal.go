package simulator

import (
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// hasRemoved reports whether the process has applied the removal of a member.
func (p *process) hasRemoved(id uint64) bool { return p.machine.Removed(kv.MemberID(id)) }

// rejects reports whether this process refuses to exchange messages with the member id, because
// that member was removed and no longer has a vote.
func (p *process) rejects(id uint64) bool { return p.hasRemoved(id) && !p.member.state.HasVote(id) }

// noticeRemovals tells the simulator about the member removals that this process has applied.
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

// endAfterRemoval is called when peer has confirmed that this member was removed. It records the
// removal in the member file and ends the process. At its next start, the member decides whether it
// joins the cluster again.
func (p *process) endAfterRemoval(peer *member) {
	m, s := p.member, p.member.sim
	s.logf("%s ends, because %s has confirmed its removal", m, peer)
	m.knowsRemoval = true
	cause := peer.process.machine.RemovalOf(kv.MemberID(m.id))
	p.file.Left = true
	if cause == machine.RemovedWhileAbsent {
		p.file.RejoinAt = []string{peer.addr()}
	}
	p.saveAndEnd()
}

// saveAndEnd retires the member's ID: it writes p.file to member.json, and then kills and restarts
// the process. The caller must first record the reason in p.file, for example that the member was
// removed.
func (p *process) saveAndEnd() {
	m := p.member
	if p.saveFile() == nil {
		m.retired = true
	}
	m.crash(crashKill)
	m.sim.loop.after(0, m.start)
}

// destroyWhenComplete simulates an operator who deletes a removed member's machine as early as
// allowed: when p reports that the removal is complete.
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
