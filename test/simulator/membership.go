package simulator

import (
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/replica"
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
	m.retired = true
}

func (m *member) rejoin() {
	if len(m.sim.members) < maxMembers {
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

// canLose reports whether the cluster keeps its quorum if the member m is lost. During a membership
// change, the quorum can depend on m. The result is therefore false until a majority of the voters
// has stored a commit index that includes the change.
func (s *simulation) canLose(m *member) bool {
	if m.retired || len(s.conf.GetVotersOutgoing()) > 0 || s.confChangePending() || !s.confIsKnown() {
		return false
	}
	voters, remaining := s.conf.GetVoters(), 0
	for _, id := range voters {
		if v := s.memberByID(id); v != m && !v.retired && !v.disk.damaged {
			remaining++
		}
	}
	return 2*remaining > len(voters)
}

// confChangePending reports whether a proposed configuration change can still be committed.
func (s *simulation) confChangePending() bool {
	for id := range s.raft.confChanges {
		if id.index > s.confIndex && (id.index > s.raft.lastCommitted() || s.raft.committed[id.index].term == id.term) {
			return true
		}
	}
	return false
}

// confIsKnown reports whether a majority of the voters has stored a commit index that includes the
// newest configuration change.
func (s *simulation) confIsKnown() bool {
	voters, stored := s.conf.GetVoters(), 0
	for _, id := range voters {
		if s.memberByID(id).expectedLog.writtenState.Commit >= s.confIndex {
			stored++
		}
	}
	return 2*stored > len(voters)
}

// joinLater starts a new member after some time. The member then sends join requests until the
// cluster accepts it.
func (s *simulation) joinLater(m *member) {
	s.loop.after(s.faultDuration(), func() {
		if s.joinsEnded() {
			m.retired = true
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
	change := &replica.ConfChange{}
	var members []machine.MemberChange
	for _, m := range leader.process.machine.Members() {
		if m.Learner && m.Name == joining.name() && m.ID != kv.MemberID(joining.id) {
			change.Members = append(change.Members, replica.MemberChange{Kind: replica.RemoveMember, ID: uint64(m.ID)})
			members = append(members, machine.MemberChange{Op: machine.RemoveMember, Member: m})
		}
	}
	kind := replica.AddLearner
	if s.bug().replica.addVoters {
		kind = replica.AddVoter
	}
	change.Members = append(change.Members, replica.MemberChange{Kind: kind, ID: joining.id})
	members = append(members, machine.MemberChange{Op: machine.AddMember, Member: memberRecord(joining, kind == replica.AddLearner)})
	change.Context = machine.EncodeMembers(nil, members...)
	leader.proposeConfChange(change, func(err error) {
		if err == nil {
			s.logf("%s (%s) joins as %x", joining, joining.name(), joining.id)
		}
	})
}

// watchRemoval periodically checks whether a reachable peer reports that this member was removed.
// If so, the member rejoins with a new ID.
func (p *process) watchRemoval() {
	m, s := p.member, p.member.sim
	p.after(3*s.settings.election, p.watchRemoval)
	if m.contacts.knowsRemoval || s.clientsStopped {
		return
	}
	for _, peer := range s.members {
		if peer != m && m.reaches(peer) && peer.process.machine.Removed(kv.MemberID(m.id)) {
			s.logf("%s detects that it was removed", m)
			m.contacts.knowsRemoval = true
			m.retireRemoved(m.rejoin)
			return
		}
	}
}
