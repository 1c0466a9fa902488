package simulator

import (
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// membershipFaults returns the faults that the autopilot must handle, and their rates.
func membershipFaults(r random) []fault {
	return []fault{
		{name: "permanent-stop", interval: r.logUniform(5*time.Second, time.Minute), inject: (*simulation).faultPermanentStop},
		{name: "lose-data", interval: r.logUniform(2*time.Second, time.Minute), inject: (*simulation).faultLoseData},
		{name: "join", interval: r.logUniform(5*time.Second, time.Minute), inject: (*simulation).faultJoin},
		{name: "absence", interval: r.logUniform(2*time.Second, time.Minute), inject: (*simulation).faultAbsence},
	}
}

// configureAutopilot adapts a run in which the autopilot manages the membership. It disables the
// random membership changes, and adds faults that the autopilot must repair. It also extends the
// final phase, which has no faults, so that the autopilot can finish the repairs.
func (s *simulation) configureAutopilot() {
	if !s.settings.autopilot.enabled {
		return
	}
	s.faults = slices.DeleteFunc(s.faults, func(f fault) bool { return f.name == "conf-change" })
	for _, f := range membershipFaults(newRandom(s.options.Seed, "steward faults")) {
		if names := s.options.Faults; len(names) == 0 || slices.Contains(names, f.name) {
			s.faults = append(s.faults, f)
		}
	}
	s.options.HealthyTime = max(s.options.HealthyTime, 35*s.settings.election)
}

type membershipState struct {
	// joinsEnd is the virtual time after which no member joins.
	joinsEnd int64
}

// faultPermanentStop stops a member permanently and deletes its data.
func (s *simulation) faultPermanentStop() {
	if m := s.faultTarget(); s.canLose(m) {
		s.logf("%s stops permanently", m)
		m.loseData()
	}
}

// faultLoseData deletes the data of a member. The member rejoins with a new ID.
func (s *simulation) faultLoseData() {
	if m := s.faultTarget(); len(s.members) < maxMembers && s.canLose(m) {
		s.logf("%s loses its data", m)
		m.loseData()
		m.rejoin()
	}
}

// faultJoin starts an additional member.
func (s *simulation) faultJoin() {
	if len(s.members) < maxMembers && len(s.conf.GetVoters())+len(s.conf.GetLearners()) < 7 {
		s.joinLater(s.addMember())
	}
}

// faultAbsence stops or disconnects a member temporarily. The fault lasts 0.5 to 3 times deadAfter,
// which is the time after which the autopilot considers an unreachable member dead.
func (s *simulation) faultAbsence() {
	m := s.faultTarget()
	duration := s.faultRand.between(s.settings.autopilot.deadAfter/2, 3*s.settings.autopilot.deadAfter)
	if s.faultRand.chance(0.5) {
		s.partitionFor(duration, func(from, to *member) bool { return from == m || to == m })
	} else if m.running() {
		m.crash(crashKill)
		s.loop.after(duration, m.start)
	}
}

// loseData simulates a lost disk: the member stops permanently.
func (m *member) loseData() {
	if m.running() {
		m.crash(crashPowerLoss)
	}
	m.retired, m.abandoned = true, true
}

// rejoin starts a member with a new ID and an empty disk to replace m. It does so only if the
// autopilot manages the membership.
func (m *member) rejoin() {
	if len(m.sim.members) < maxMembers && m.sim.settings.autopilot.enabled && !m.sim.clientsStopped {
		replacement := m.sim.addMember()
		replacement.formerName, replacement.place = m.name(), m.place
		m.sim.joinLater(replacement)
	}
}

// name returns the member's name in the cluster.
func (m *member) name() string {
	if m.formerName != "" {
		return m.formerName
	}
	return m.String()
}

// joinLater starts a new member after some time. The member then sends join requests until the
// cluster accepts it.
func (s *simulation) joinLater(m *member) {
	s.loop.after(s.faultDuration(), func() {
		if s.joinsEnded() {
			m.loseData()
			return
		}
		m.start()
		s.requestJoin(m)
	})
}

func (s *simulation) joinsEnded() bool {
	return !s.options.Shape && s.faultsEnded && s.loop.now > s.membership.joinsEnd
}

// requestJoin proposes on the leader to add a member as a learner, like concord.Node does for a
// joining member.
func (s *simulation) requestJoin(joining *member) {
	if joining.retired || joining.inCluster() || s.joinsEnded() {
		return
	}
	s.loop.after(2*s.settings.election, func() { s.requestJoin(joining) })
	leader := s.leader()
	if leader == nil || leader.paused || leader == joining {
		return
	}
	change := &core.ConfChange{}
	var members []machine.MemberChange
	for _, m := range leader.process.machine.Members() {
		if m.Learner && m.Name == joining.name() && m.ID != kv.MemberID(joining.id) {
			change.Members = append(change.Members, core.MemberChange{Kind: core.RemoveMember, ID: uint64(m.ID)})
			members = append(members, machine.MemberChange{Op: machine.RemoveMember, Member: m})
		}
	}
	kind := core.AddLearner
	if s.bug().replica.addVoters {
		kind = core.AddVoter
	}
	change.Members = append(change.Members, core.MemberChange{Kind: kind, ID: joining.id})
	members = append(members, machine.MemberChange{Op: machine.AddMember, Member: memberRecord(joining, kind == core.AddLearner)})
	change.Context = machine.EncodeMembers(nil, members...)
	leader.proposeConfChange(change, func(err error) {
		if err == nil {
			s.logf("%s (%s) joins as %x", joining, joining.name(), joining.id)
		}
	})
}
