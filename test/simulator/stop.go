package simulator

import (
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/replica/detector"
	"github.com/concord-kv/concord/kv"
)

// faultStop stops a member cleanly, as SIGTERM does, and starts it again later.
func (s *simulation) faultStop() {
	if m := s.faultTarget(); m.running() && !m.paused && !m.process.stopping {
		m.process.stop(func() { s.restartLater(m) })
	}
}

// stop simulates a clean shutdown, like Node.Close: the member waits until the cluster no longer
// needs it as a voter, transfers its leadership, and ends. stop then calls stopped, unless the
// process has crashed in the meantime.
func (p *process) stop(stopped func()) {
	m, s := p.member, p.member.sim
	s.logf("%s begins to stop", m)
	p.stopping = true
	end := func() {
		s.stats.cleanStops++
		p.closeLog()
		m.crash(crashKill)
		stopped()
	}
	yield := func() {
		if m.isLeader() {
			p.step(core.Input{Kind: core.InputTransferLeader})
		}
		p.await(0.5, func() bool { return !m.isLeader() }, end)
	}
	if !s.settings.autopilot.enabled {
		yield()
		return
	}
	m.announcedStop = true
	p.step(core.Input{Kind: core.InputDeparture, ID: uint64(detector.Stopping)})
	p.await(stopLimit, func() bool { return !m.isNeeded() }, yield)
}

// closeLog stores the commit index and closes the log. After a disk error, it leaves the log as it
// is, so the next start must recover as after a crash.
func (p *process) closeLog() {
	m := p.member
	if batch, necessary := p.core.FinalWrite(); necessary {
		if p.log.Append(batch) != nil {
			return
		}
		m.expectedLog.writtenState, m.expectedLog.acknowledgedState = batch.State, batch.State
	}
	if stored := max(p.log.State().Commit, p.startIndex); stored < m.state.Applied && !m.removed {
		violate("%s stops cleanly with the commit index %d, although it has applied entry %d", m, stored, m.state.Applied)
	}
	_ = p.log.Close()
	p.log = nil
}

// await calls next() as soon as done() returns true, or when the time limit expires. The limit is
// given as a number of election timeouts.
func (p *process) await(timeouts float64, done func() bool, next func()) {
	s := p.member.sim
	deadline := s.loop.now + int64(timeouts*float64(s.settings.election))
	var poll func()
	poll = func() {
		if done() || s.loop.now >= deadline {
			next()
			return
		}
		p.after(s.settings.election/20, poll)
	}
	p.after(0, poll)
}

// isNeeded reports whether this member should delay its shutdown because the cluster still needs it
// as a voter. It asks the autopilot of the leader, and returns true if it cannot reach a leader.
func (m *member) isNeeded() bool {
	leader := m.sim.leader()
	if leader == nil || !m.reaches(leader) {
		return true
	}
	v, leads := leader.process.autopilotView()
	needed := !leads || v.Needs(kv.MemberID(m.id))
	leader.process.after(0, leader.process.stepAutopilot)
	return needed
}

// reaches reports whether a peer responds to a request of this member.
func (m *member) reaches(peer *member) bool {
	cuts := &m.sim.network.cuts
	return peer.running() && !peer.paused && cuts[m.number][peer.number] == cutNone && cuts[peer.number][m.number] == cutNone
}
