package core

import (
	"fmt"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// write proposes a command and runs the simulation until the member has applied it.
func (m *simMember) write() {
	m.propose(fmt.Sprint("write ", m.id, " ", m.groups))
	for len(m.waiting) > 0 {
		m.sim.run(50 * time.Microsecond)
	}
}

func TestCommitMessagesOfSequentialWrites(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 3, Options{})
	s.lossless = true // the repetition of a message would separate two writes
	s.run(5 * time.Second)
	leader, follower := s.find(Leader), s.find(Follower)
	wantDelayed := func(when string, want bool) {
		t.Helper()
		if got := len(leader.core.commits.delayed) > 0; got != want {
			t.Fatalf("%s: the leader delays commit messages: %t, want %t", when, got, want)
		}
	}
	leader.write()
	wantDelayed("after a single write", false)
	leader.write()
	wantDelayed("after the second write", true)
	s.run(commitDelay)
	wantDelayed("after the maximum delay", false)

	s.run(time.Second)
	leader.write()
	leader.write()
	wantDelayed("before a follower forwards a write", true)
	follower.write()
	leader.write()
	leader.write()
	wantDelayed("after a follower has forwarded a write", false)
}

func TestDelayedCommitSurvivesAppendToOtherFollower(t *testing.T) {
	t.Parallel()
	_, leader, followers := newIdleCluster(t, 3)
	c, waiting := leader.core, followers[0].id
	c.commits.sequential = true
	commit := appendMessage(lastEntry(t, c), c.state.Term)
	commit.To = &waiting
	c.send(commit)
	entries := appendMessage(lastEntry(t, c), c.state.Term, []byte{0})
	entries.To = &followers[1].id
	c.send(entries)
	if sends(t, c.Take(), raftpb.MsgApp, waiting) {
		t.Fatal("the commit message was not delayed")
	}
	c.Step(Input{Kind: InputTick, Now: c.now + int64(commitDelay)})
	if !sends(t, c.Take(), raftpb.MsgApp, waiting) {
		t.Error("the commit message was not sent after the maximum delay")
	}
}

// The leader closes the connection to a removed member when it applies the change.
func TestCommitOfChangeIsNotDelayed(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	s.requestMembers(1, MemberChange{AddLearner, 9})
	s.commits.sequential = true
	commit := appendMessage(lastEntry(t, s.Core), s.state.Term)
	commit.To = &s.played[0].id
	s.send(commit)
	if !sends(t, s.Take(), raftpb.MsgApp, s.played[0].id) {
		t.Error("the leader delays a commit message during a membership change")
	}
}
