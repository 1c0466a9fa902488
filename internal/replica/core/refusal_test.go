package core

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

var lossesOfVote = map[string]ChangeKind{"removal": RemoveMember, "demotion": AddLearner}

// The leader has appended the loss of its vote in an earlier term, so it accepts a command after
// this change.
func TestReelectedLeaderLosesItsVote(t *testing.T) {
	for name, kind := range lossesOfVote {
		t.Run(name, func(t *testing.T) {
			s, leader, followers := newIdleCluster(t, 2)
			heir := followers[0]
			index := leader.appendChange(MemberChange{kind, leader.id})
			heir.crash()
			s.runUntil("the leader has resigned", func() bool { return !leader.core.isLeader() })
			heir.start()
			s.runUntil("it is elected again", func() bool { return leader.core.isLeader() })
			s.runUntil("the heir has the change and the empty entry", func() bool { return heir.log.LastIndex() > index })
			heir.crash()
			leader.propose("late")
			s.runUntil("the leader has applied the change", func() bool { return leader.core.state.Applied >= index })
			heir.start()
			s.runUntil("the heir is the leader", func() bool { return heir.core.isLeader() })
		})
	}
}

// A follower loses its vote. The leader sends one more entry before its own disk has it, and
// crashes.
func TestFollowerLosesItsVoteWithLongerLog(t *testing.T) {
	for name, kind := range lossesOfVote {
		t.Run(name, func(t *testing.T) {
			s, leader, followers := newIdleCluster(t, 2)
			other := followers[0]
			index := leader.appendChange(MemberChange{kind, other.id})
			s.runUntil("the leader has stored the change", func() bool { return leader.log.LastIndex() >= index })
			leader.diskBusy = s.now + int64(300*time.Millisecond)
			leader.propose("late")
			s.run(200 * time.Millisecond)
			leader.crash()
			if other.core.state.Applied < index || other.log.LastIndex() <= leader.log.LastIndex() {
				t.Fatal("the follower has not applied the change, or its log is not longer")
			}
			leader.start()
			s.runUntil("the remaining voter is the leader", func() bool { return leader.core.isLeader() })
		})
	}
}

// The only voter promotes a learner, and both lose power. The learner has a longer log, but not the
// commit of its promotion.
func TestPromotedLearnerWithLongerLog(t *testing.T) {
	s, leader, followers := newIdleCluster(t, 2)
	other := followers[0]
	leader.appendChange(MemberChange{AddLearner, other.id})
	s.run(3 * time.Second)
	index := leader.appendChange(MemberChange{AddVoter, other.id})
	other.diskBusy = s.now + int64(50*time.Millisecond)
	s.runUntil("the leader has stored the commit", func() bool { return leader.log.State().Commit >= index })
	leader.diskBusy = s.now + int64(100*time.Millisecond)
	leader.propose("late")
	s.runUntil("the learner has stored the command", func() bool { return other.log.LastIndex() > index })
	leader.crash()
	other.crash()
	leader.start()
	other.start()
	s.runUntil("the promoted member is the leader", func() bool { return other.core.isLeader() })
}

func TestDelayedVoteNamesNoEntry(t *testing.T) {
	_, _, followers := newIdleCluster(t, 2)
	c := followers[0].core
	for term, named := range map[uint64]bool{c.state.Term: true, c.state.Term - 1: false} {
		m := &raftpb.Message{Type: raftpb.MsgVote.Enum(), Term: new(term)}
		c.addAppliedEntry(m)
		if got := m.GetCommit() != 0; got != named {
			t.Errorf("a request of term %d in term %d names an entry: %v", term, c.state.Term, got)
		}
	}
}

// A change of the voters is complete. A voter that stays has stored the change and a later write,
// but not the commit of the change. The power fails, and two of the three current voters return.
func TestVoterWithLongerLogAndOldConfiguration(t *testing.T) {
	for _, name := range []string{"remove", "replace", "control"} {
		t.Run(name, func(t *testing.T) {
			s, a, f := newIdleCluster(t, 4)
			b, c, d := f[0], f[1], f[2]
			var index uint64
			if name == "replace" { // the voters a, c and d; the learner b takes the vote of d
				a.appendChange(MemberChange{AddLearner, b.id})
				s.run(3 * time.Second)
				enter := a.appendChange(MemberChange{AddVoter, b.id}, MemberChange{AddLearner, d.id})
				s.runUntil("leave joint is in the log", func() bool { return a.core.conf.lastChange > enter })
				index = a.core.conf.lastChange
			} else {
				index = a.appendChange(MemberChange{RemoveMember, d.id})
			}
			c.diskBusy = s.now + int64(300*time.Millisecond) // one slow sync
			s.runUntil("the change is complete", func() bool { return a.core.state.Complete >= index })
			d.crash() // the command has succeeded, so the machine is switched off
			b.diskBusy = s.now + int64(time.Second)
			if name != "control" {
				a.propose("late")
				s.runUntil("c has stored the write", func() bool { return c.log.LastIndex() > index })
			} else {
				s.runUntil("c has stored the change", func() bool { return c.log.LastIndex() >= index })
			}
			a.crash()
			b.crash()
			c.crash()
			b.start()
			c.start()
			s.run(10 * time.Second)
			if !b.core.isLeader() && !c.core.isLeader() {
				for _, m := range []*simMember{b, c} {
					t.Logf("member %d: last %d, commit %d, voters %v, outgoing %v", m.id, m.log.LastIndex(), m.core.state.Commit,
						m.core.conf.state.GetVoters(), m.core.conf.state.GetVotersOutgoing())
				}
				t.Errorf("two of the three voters run and are connected, but have no leader after 10s (the change is entry %d)", index)
			}
		})
	}
}
