package core

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/detector"
	"github.com/concord-kv/concord/test/harness/need"
)

// The election timeouts of all followers expire at the same time, which usually splits the vote.
func TestSplitVoteIsNotRepeated(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, voters := range []int{3, 5, 7} {
		splits := 0
		for seed := range uint64(100) {
			s := newSimulation(t, seed, voters, Options{})
			s.lossless = true
			s.run(time.Second)
			leader := s.find(Leader)
			term := leader.core.state.Term
			leader.core = nil // the connections stay open
			s.run(10 * time.Millisecond)
			for _, m := range s.members {
				if m != leader {
					m.tick()
					m.core.election.timerStart, m.core.election.timeout = m.core.runTime(), int64(time.Second)
				}
			}
			s.run(4 * time.Second)
			elections := s.find(Leader).core.state.Term - term
			if elections > 2 {
				t.Errorf("%d voters, seed %d: %d elections, want at most 2", voters, seed, elections)
			}
			if elections > 1 {
				splits++
			}
		}
		if splits < 20 {
			t.Errorf("%d voters: the first vote was split for %d seeds, want at least 20", voters, splits)
		}
	}
}

// A follower campaigns within two election timeouts after the last heartbeat of a leader whose
// connection stays open.
func TestElectionWithFewTicks(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		s := newSimulation(t, seed, 3, Options{})
		s.run(10 * time.Second)
		old := s.find(Leader)
		old.core = nil // without InputPeerDown
		old.process++
		s.run(3 * time.Second)
		if s.find(Leader) == old {
			t.Errorf("seed %d: no new leader 3 s after the old one stopped", seed)
		}
	}
}

// A member that leads a term which is not on its disk can crash, win the same term again, and write
// other entries with the same index and term.
func TestCandidateWritesItsTermFirst(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		s := newSimulation(t, seed, 3, Options{})
		s.run(10 * time.Second)
		s.lossless = true // a second request to campaign would be rejected
		old, slow := s.find(Leader), s.find(Follower)
		slow.diskBusy = s.now + int64(150*time.Millisecond)
		old.step(Input{Kind: InputTransferLeader, Peer: slow.id})
		s.run(100 * time.Millisecond)
		for _, m := range s.members {
			if durable := slow.log.State().Term; m != slow && m.core.state.Term > durable {
				t.Fatalf("seed %d: member %d is in term %d, but the candidate has written term %d", seed, m.id, m.core.state.Term, durable)
			}
		}
		s.run(5 * time.Second)
		s.find(Leader)
	}
}

func TestLostLeaderIsIgnoredUntilItReconnects(t *testing.T) {
	t.Parallel()
	_, leader, followers := newIdleCluster(t, 3)
	c := followers[0].core
	leaderAfter := func(kind InputKind) uint64 {
		c.Step(Input{Kind: kind, Peer: leader.id})
		deliver(t, c, leader.id, appendMessage(lastEntry(t, c), c.state.Term))
		return c.state.Leader
	}
	if got := leaderAfter(InputPeerDown); got != 0 {
		t.Errorf("the leader is %d after a late message, want none", got)
	}
	if got := leaderAfter(InputPeerUp); got != leader.id {
		t.Errorf("the leader is %d after a message on a new connection, want %d", got, leader.id)
	}
}

// A voter that gets no responses campaigns early at first. Later, it leaves the others a whole
// election timeout to respond.
func TestCampaignsSlowDownToTheElectionTimeout(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	timeout := c.options.ElectionTimeout
	var early int
	var last time.Duration
	for now := time.Duration(0); now < 10*timeout; now += c.options.TickInterval {
		c.Step(Input{Kind: InputTick, Now: int64(now)})
		if !sends(t, c.Take(), raftpb.MsgPreVote, 2) {
			continue
		}
		if now < timeout {
			early++
		}
		if last > 3*timeout && now-last < timeout {
			t.Errorf("campaigns at %v and %v, want at least %v between them", last, now, timeout)
		}
		last = now
	}
	if early != 3 || last < 8*timeout {
		t.Errorf("%d campaigns in the first timeout and the last one at %v, want 3 and no end", early, last)
	}
}

func TestLearnerForgetsSilentLeaderWithoutCampaign(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 2)
	leader.appendChange(MemberChange{AddLearner, followers[0].id})
	s.run(time.Second)
	leader.cutOff()
	s.run(3 * time.Second)
	if state := followers[0].core.state; state.Leader != 0 || state.Campaign != "" {
		t.Errorf("the learner has the leader %d and the campaign %q, want neither", state.Leader, state.Campaign)
	}
}

func TestVoterCampaignsOnlyAfterItsReplay(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 3)
	followers[0].crash()
	followers[0].start()
	c := followers[0].core
	campaignsWithin := func(d time.Duration) bool {
		for range d / c.options.TickInterval {
			s.now += int64(c.options.TickInterval)
			c.Step(Input{Kind: InputTick, Now: s.now})
		}
		return sends(t, c.Take(), raftpb.MsgPreVote, leader.id)
	}
	if campaignsWithin(3 * c.options.ElectionTimeout) {
		t.Error("the voter campaigns before it has applied its log")
	}
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: c.state.Commit}})
	if !campaignsWithin(c.options.ElectionTimeout / 2) {
		t.Error("the voter does not campaign after it has applied its log")
	}
}

// It waits only for a limited time, because it may be the only voter with a complete log.
func TestBadLeaderLetsOthersCampaignFirst(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		resignedFor time.Duration
		fault       detector.Fault
		waits       bool
	}{
		"has just resigned":     {resignedFor: time.Second, waits: true},
		"has resigned long ago": {resignedFor: resignMemory * time.Second},
		"has a fault":           {fault: detector.FaultFull, waits: true},
	} {
		_, leader, f := newIdleCluster(t, 3)
		s := newSolo(f[0], f[1])
		if test.resignedFor != 0 {
			s.state.Resigned = s.now - int64(test.resignedFor)
		}
		s.input(Input{Kind: InputFault, ID: uint64(test.fault)})
		s.input(Input{Kind: InputPeerDown, Peer: leader.id})
		s.run((CampaignDelay - 1) * time.Second)
		if got := !sends(t, s.output, raftpb.MsgPreVote, f[1].id); got != test.waits {
			t.Errorf("a voter that %s waits: %t, want %t", name, got, test.waits)
		}
		s.run(3 * time.Second)
		if !sends(t, s.output, raftpb.MsgPreVote, f[1].id) {
			t.Errorf("a voter that %s never campaigns", name)
		}
	}
}

func TestCandidateCannotTakeFollowerFromItsLeader(t *testing.T) {
	t.Parallel()
	s, leader, third := newSoloFollower(t)
	last, term := lastEntry(t, s.Core), s.state.Term
	for _, kind := range []raftpb.MessageType{raftpb.MsgPreVote, raftpb.MsgVote} {
		s.hearRaft(third, &raftpb.Message{Type: kind.Enum(), Term: new(term + 1), Index: &last.Index, LogTerm: &last.Term})
		if s.state.Leader != leader || s.state.Term != term {
			t.Errorf("after %v, the leader is %d in term %d, want %d in term %d", kind, s.state.Leader, s.state.Term, leader, term)
		}
	}
}

func TestLearnerKeepsLeaderThatItHears(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 2)
	leader.appendChange(MemberChange{AddLearner, followers[0].id})
	s.run(3 * time.Second)
	followers[0].tick()
	if got := followers[0].core.state.Leader; got != leader.id {
		t.Errorf("the learner has the leader %d, want %d", got, leader.id)
	}
}

func TestFollowerForwardsTransferOnlyToLeader(t *testing.T) {
	t.Parallel()
	s, _, f := newIdleCluster(t, 3)
	f[0].step(Input{Kind: InputTransferLeader, Peer: f[1].id})
	s.runUntil("the requested voter leads", f[1].core.isLeader)

	c := newFollower(t, Options{})
	c.Step(Input{Kind: InputTransferLeader, Peer: 2})
	if got := c.Take().Messages; len(got) != 0 {
		t.Errorf("a member without a leader sends %+v", got)
	}
}

func TestImpossibleOrOutdatedTransferIsIgnored(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 2, 1, Options{ReadLease: true})
	voter, learner := s.played[0].id, s.played[1].id
	for name, m := range map[string]transferMessage{
		"to a learner":       {term: s.state.Term, newLeader: learner},
		"to a stranger":      {term: s.state.Term, newLeader: 9},
		"to the leader":      {term: s.state.Term, newLeader: s.id},
		"of an earlier term": {term: s.state.Term - 1, newLeader: voter},
	} {
		s.hear(voter, m.encode())
		if s.conf.transferring || s.state.LeaseUntil == 0 {
			t.Fatalf("a request %s has started a transfer or ended the lease", name)
		}
	}
}
