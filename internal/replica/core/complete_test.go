package core

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// newIdleCluster returns a simulation without lost messages, its leader, and its followers.
func newIdleCluster(t *testing.T, voters int) (s *simulation, leader *simMember, followers []*simMember) {
	t.Helper()
	s = newSimulation(t, 1, voters, Options{})
	s.lossless = true
	s.run(3 * time.Second)
	leader = s.find(Leader)
	return s, leader, slices.DeleteFunc(slices.Clone(s.members), func(m *simMember) bool { return m == leader })
}

// runUntil runs the simulation event by event until done returns true.
func (s *simulation) runUntil(what string, done func() bool) {
	s.t.Helper()
	for end := s.now + int64(10*time.Second); !done(); s.run(time.Duration(s.events[0].at - s.now)) {
		if len(s.events) == 0 || s.now > end {
			s.t.Fatalf("timeout: %s", what)
		}
	}
}

// appendChange requests a change on the leader m, and returns its index when it is in the log.
func (m *simMember) appendChange(changes ...MemberChange) uint64 {
	m.sim.t.Helper()
	before := m.core.conf.lastChange
	const id = 1 << 32 // differs from those of the groups
	m.step(Input{Kind: InputConfChange, ID: id, Change: &ConfChange{Members: changes}})
	m.sim.runUntil("the change is in the log", func() bool { return m.core.conf.lastChange > before })
	return m.core.conf.lastChange
}

func TestChangeIsCompleteWhenMajorityHasStoredIt(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 3)
	slow := followers[0]
	index := leader.appendChange(MemberChange{RemoveMember, followers[1].id})
	s.runUntil("the follower has the entry", func() bool { return slow.log.LastIndex() >= index })
	slow.diskBusy = s.now + int64(700*time.Millisecond)
	s.run(600 * time.Millisecond)
	for _, m := range []*simMember{leader, slow} {
		if state := m.core.state; state.Applied < index || state.Complete >= index {
			t.Errorf("member %d has applied %d and completed %d, want entry %d applied only", m.id, state.Applied, state.Complete, index)
		}
	}
	if leader.core.Peers().Settled {
		t.Error("the change is settled before the follower has stored its commit index")
	}
	s.runUntil("the change is complete", func() bool { return slow.core.state.Complete >= index && leader.core.Peers().Settled })
}

// A new leader completes the change, and a joint change ends with its second entry.
func TestCompleteChangeSurvivesPowerLoss(t *testing.T) {
	t.Parallel()
	for name, joint := range map[string]bool{"simple": false, "joint": true} {
		t.Run(name, func(t *testing.T) {
			s, leader, followers := newIdleCluster(t, 3)
			changes, voters := []MemberChange{{RemoveMember, leader.id}}, followers
			if joint {
				changes, voters = append(changes, MemberChange{AddLearner, followers[1].id}), followers[:1]
			}
			index := leader.appendChange(changes...)
			s.runUntil("the change is complete", func() bool { return voters[0].core.state.Complete >= index })
			for _, m := range s.members {
				m.crash()
			}
			for _, m := range voters {
				m.start()
			}
			s.run(5 * time.Second)
			if got := s.find(Leader).core.conf; got.isVoter(leader.id) {
				t.Errorf("the configuration after the restart is %v", got.state)
			}
		})
	}
}

// A follower can report its commit index to a new leader before it has acknowledged an entry.
func TestCompletionNeedsStoredCommitsOfAMajority(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 5, Options{})
	s.lossless = true
	c := s.members[0].core
	s.runUntil("the first member leads", c.isLeader)
	respond := func(from, stored uint64) (complete bool) {
		m := &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: &from, To: &c.id, Term: new(c.state.Term), Commit: &stored}
		c.Step(Input{Kind: InputMessage, Peer: from, Payload: encodeRaft(raftHeader{kind: wireHeartbeatResp, sentAt: uint64(c.now)}, m)})
		return c.Take().State.Complete >= c.conf.index
	}
	if respond(2, c.conf.index) {
		t.Error("the configuration is complete with two of five voters")
	}
	if !respond(3, c.conf.index) {
		t.Error("the configuration is not complete with three of five voters")
	}
}

// The other voter crashes before it learns of the commit. The old leader can only vote, so its log
// must not be longer.
func TestLeaderAppendsNothingAfterLosingItsVote(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]ChangeKind{"removal": RemoveMember, "demotion": AddLearner} {
		t.Run(name, func(t *testing.T) {
			s, leader, followers := newIdleCluster(t, 2)
			heir := followers[0]
			index := leader.appendChange(MemberChange{kind, leader.id})
			s.runUntil("the heir has acknowledged the change", func() bool { return heir.log.LastIndex() >= index })
			heir.crash()
			leader.propose("late")
			s.runUntil("the leader has applied the change", func() bool { return leader.core.state.Applied >= index })
			heir.start()
			s.runUntil("the heir leads", func() bool { return heir.core.state.OnlyVoter })
		})
	}
}

func TestJointConfigurationEndsAfterFailedTransfer(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 5)
	index := leader.appendChange(MemberChange{AddLearner, followers[0].id}, MemberChange{AddLearner, followers[1].id})
	followers[2].crash()
	leader.step(Input{Kind: InputTransferLeader, Peer: followers[2].id})
	s.runUntil("the leader has applied the change", func() bool { return leader.core.state.Applied >= index })
	s.runUntil("the joint configuration has ended", func() bool { return !leader.core.conf.isJoint() })
}

func TestFinalWrite(t *testing.T) {
	t.Parallel()
	s, leader, _ := newIdleCluster(t, 3)
	if b, necessary := leader.core.FinalWrite(); necessary {
		t.Errorf("an idle member needs the write %+v", b)
	}
	leader.propose("a")
	s.runUntil("the command is applied", func() bool { return len(s.acknowledged) == 1 })
	want := leader.log.State()
	want.Commit = leader.core.state.Commit
	if b, necessary := leader.core.FinalWrite(); !necessary || b.State != want {
		t.Errorf("the write has the state %+v and is necessary: %t; want %+v", b.State, necessary, want)
	}
}

func TestLeaderDoesNotCompleteJointConfiguration(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	s.requestMembers(1, MemberChange{AddLearner, s.played[0].id}, MemberChange{AddLearner, 9})
	enter := s.writes.lastIndex + 1 // follows the test entry
	for _, p := range s.played {
		p.storesUpTo = enter
	}
	s.run(time.Second)
	if !s.conf.isJoint() || s.state.Complete >= enter {
		t.Errorf("the configuration is %v, and complete up to %d; want it joint and incomplete", s.conf.state, s.state.Complete)
	}
}

func TestOlderLeaderDoesNotCompleteJointConfiguration(t *testing.T) {
	t.Parallel()
	s, leader, third := newSoloFollower(t)
	change := changeOf(raftpb.ConfChangeRemoveNode, third)
	change.Transition = raftpb.ConfChangeTransitionJointImplicit.Enum()
	m := s.changeAppend(change)
	m.Commit = m.Entries[0].Index
	s.hearRaft(leader, m)
	s.run(500*time.Millisecond, func() {
		s.hearRaft(leader, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Term: m.Term})
	})
	if !s.conf.isJoint() || s.state.Complete >= m.GetCommit() {
		t.Errorf("the configuration is %v, and complete up to %d; want it joint and incomplete", s.conf.state, s.state.Complete)
	}
}

// The time in such a response can be from the clock of an earlier process.
func TestResponseOfEarlierTermCompletesNoChange(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	s.requestMembers(1, MemberChange{AddLearner, 9})
	index, older := s.writes.lastIndex, s.played[0].id
	s.hearRaft(older, &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: new(s.state.Term), Index: &index})
	m := &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: &older, To: &s.id, Term: new(s.state.Term - 1)}
	s.hear(older, encodeRaft(raftHeader{kind: wireHeartbeatResp, sentAt: uint64(time.Hour)}, m))
	if s.state.Applied != index || s.state.Complete >= index {
		t.Errorf("the leader has applied %d and completed %d, want entry %d applied only", s.state.Applied, s.state.Complete, index)
	}
}

func TestFollowerCompletesChangeOnlyWithItsLeader(t *testing.T) {
	t.Parallel()
	s, leader, third := newSoloFollower(t)
	m := s.changeAppend(changeOf(raftpb.ConfChangeRemoveNode, third))
	index := m.Entries[0].GetIndex()
	m.Commit = &index
	s.hearRaft(leader, m)
	for _, complete := range []uint64{index - 1, index} {
		s.hearRaft(leader, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Term: m.Term, Index: &complete})
		if got := s.state.Complete; got != complete {
			t.Errorf("the changes are complete up to %d, want %d as on the leader", got, complete)
		}
	}
}
