package simulator

import (
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/start"
)

// dataDir is the data directory on each simulated disk.
const dataDir = "."

// maxRefusals is the number of times that a member refuses to start before the simulated operator
// steps in. The operator then either lets the member rejoin with empty data, or gives up on the
// member.
const maxRefusals = 3

// drawStartOptions randomly chooses the members' startup options. Members may discard their data
// automatically only in runs with the autopilot.
func (set *runSettings) drawStartOptions(o *Options) {
	r := newRandom(o.Seed, "start options")
	set.start.HasPeers = true
	if set.autopilot.enabled {
		set.start.Heal, set.start.Discovers = r.chance(0.5), r.chance(0.5)
	}
}

// start starts a process, unless one is running. It reports a violation if the start fails without
// a disk fault.
func (m *member) start() {
	if m.running() || m.abandoned {
		return
	}
	m.generation++
	m.contacts.received = nil
	m.sim.stats.starts++
	m.disk.clearErrors()
	if bug := m.sim.bug(); bug.BeforeStart != nil {
		bug.BeforeStart(m)
	}
	p, err := m.open()
	switch {
	case err != nil && !m.disk.powerLost && !m.disk.canFail():
		violate("%s does not start, although its disk works: %v", m, err)
	case err != nil:
		m.sim.logf("%s does not start: %v", m, err)
		m.disk.crash(crashKill, m.sim.faultRand)
		m.sim.restartLater(m)
	case p != nil:
		m.run(p)
	}
}

// open creates the member's process from its data directory. It returns nil, nil if the member must
// not use this data.
func (m *member) open() (*process, error) {
	facts, _, err := start.Inspect(m.disk.fs, dataDir)
	if err != nil {
		return nil, err
	}
	if !m.proceed(facts) {
		return nil, nil
	}
	p, err := newProcess(m)
	if isDamage(err) {
		m.sim.logf("%s finds damage: %v", m, err)
		facts.Damage = start.DamagedFiles
		if m.proceed(facts) {
			violate("%s continues with damaged data: %v", m, err)
		}
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	// Update the member's identity file, and include the cluster ID even if the member has not
	// joined yet. In the simulator, a new member runs Raft before the leader has added it.
	p.file = facts.File
	p.file.ID, p.file.ClusterID, p.file.JoinOnly = m.id, clusterID, false
	p.file.StartCount++
	if err := p.saveFile(); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func isDamage(err error) bool {
	_, journalAhead := errors.AsType[*journal.AheadError](err)
	return journalAhead || replica.IsDamage(err)
}

func (p *process) saveFile() error { return memberfile.Save(p.member.disk.fs, dataDir, p.file) }

// proceed reports whether start.Decide lets the member open its data. If not, proceed executes the
// decision: the member refuses to start, or discards its data.
func (m *member) proceed(facts start.Facts) bool {
	s := m.sim
	options := s.settings.start
	options.Rejoin = m.refusals >= maxRefusals
	decision := s.bug().decide(facts, options)
	if decision.Action == start.Wait && decision.State != start.Joining {
		facts.Answer = m.askToHeal()
		decision = s.bug().decide(facts, options)
	}
	if decision.Action == start.Run || decision.Action == start.Wait {
		return true
	}
	if !m.disk.damaged && !m.knowsRemoval {
		violate("%s does not use its data, although its disk is not damaged: %+v", m, decision)
	}
	m.retired = true
	if decision.Action == start.Discard {
		s.logf("%s discards its data: %+v", m, decision)
		s.stats.discards++
		m.abandoned = true
		m.rejoin()
		return false
	}
	s.logf("%s refuses to start: %+v", m, decision)
	s.stats.refusals++
	m.refusals++
	if m.refusals < maxRefusals || m.refusals == maxRefusals && s.settings.autopilot.enabled {
		s.loop.after(s.settings.election/2, m.start)
	} else {
		m.abandoned = true
	}
	return false
}

// askToHeal simulates a member with damaged data that asks the cluster whether it may discard the
// data and rejoin. It returns the cluster's answer.
func (m *member) askToHeal() start.Answer {
	leader := m.sim.leader()
	if leader != nil && m.reaches(leader) && leader.process.machine.ClusterLevel() >= machine.ServingLevel {
		return start.Replaceable
	}
	return start.MayBeNeeded
}

// run makes p the running process of the member. It checks the state that p has recovered from the
// disk, and starts the periodic events of p.
func (m *member) run(p *process) {
	m.process = p
	if m.retired {
		violate("%s runs with its ID again, although it has lost data or has ended after its removal", m)
	}
	if m.oldCopy == nil {
		m.checkRecoveredLog(p)
	}
	m.expectedLog.startSnapshot = p.startIndex
	m.sim.logf("%s starts (generation %d): %s", m, m.generation, p.describeStart())
	p.processOutput() // publishes the state with which Raft starts
	m.checkStartCommit(m.state.Commit)
	p.startLoops()
	m.stopIfFailed()
}

func (p *process) describeStart() string {
	state := p.log.State()
	return fmt.Sprintf("term %d vote %x commit %d, log %d-%d, snapshot %d",
		state.Term, state.Vote, state.Commit, p.log.FirstIndex(), p.log.LastIndex(), p.startIndex)
}
