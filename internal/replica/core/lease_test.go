package core

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

func newLeaseCluster(t *testing.T) (s *simulation, leader *simMember, followers []*simMember) {
	s = newSimulation(t, 1, 3, Options{ReadLease: true})
	s.lossless = true
	s.run(5 * time.Second)
	leader = s.find(Leader)
	return s, leader, slices.DeleteFunc(slices.Clone(s.members), func(m *simMember) bool { return m == leader })
}

// restartDuringLease lets leader renew its lease through promiser alone, cuts it off, restarts
// promiser, and writes.
func restartDuringLease(t *testing.T, s *simulation, leader, promiser, third *simMember, afterStart func(leader *Core)) {
	saved := third.cutOff()
	s.run(2 * time.Second)
	old := leader.cutOff()
	s.run(5 * time.Millisecond)
	third.core = saved
	third.tick()
	third.step(Input{Kind: InputPeerDown, Peer: leader.id})
	promiser.crash()
	s.run(100 * time.Millisecond)
	promiser.start()
	afterStart(old)
	checkLeaseEndsFirst(t, old, promiser)
}

// checkLeaseEndsFirst writes through a follower of the leader old, which is cut off.
func checkLeaseEndsFirst(t *testing.T, old *Core, follower *simMember) {
	t.Helper()
	s := follower.sim
	if old.state.LeaseUntil <= s.now {
		t.Fatal("the old leader has no lease")
	}
	follower.propose("new")
	s.runUntil("the write is acknowledged", func() bool { return slices.Contains(s.acknowledged, "new") })
	if left := time.Duration(old.state.LeaseUntil - s.now); left > 0 {
		t.Errorf("a new leader has acknowledged a write, while the read lease of the old leader lasts another %v", left)
	}
}

// cutOff ends the member without notice to the others, and returns its core.
func (m *simMember) cutOff() *Core {
	c := m.core
	m.core = nil
	return c
}

// The newest snapshot of a member that has founded the cluster alone names it as the only voter.
func TestFounderRespectsReadLease(t *testing.T) {
	for _, founded := range []bool{true, false} {
		s, founder, f := newLeaseCluster(t)
		if founded {
			founder.appendChange(MemberChange{AddLearner, f[0].id}, MemberChange{AddLearner, f[1].id})
			s.run(3 * time.Second)
			founder.step(Input{Kind: InputTakeSnapshot}) // as for a learner that joins
			s.run(3 * time.Second)
			founder.appendChange(MemberChange{AddVoter, f[0].id}, MemberChange{AddVoter, f[1].id})
			s.run(3 * time.Second)
		}
		founder.step(Input{Kind: InputTransferLeader, Peer: f[0].id})
		s.run(3 * time.Second)
		t.Logf("founded alone: %v", founded)
		restartDuringLease(t, s, f[0], founder, f[1], func(*Core) {})
	}
}

// A restarted member receives an append, and then loses the connection.
func TestClosedConnectionRespectsOldPromise(t *testing.T) {
	s, leader, f := newLeaseCluster(t)
	restartDuringLease(t, s, leader, f[0], f[1], func(old *Core) {
		s.run(time.Millisecond)
		m := appendMessage(lastEntry(t, old), old.state.Term)
		m.From, m.To = new(old.id), new(f[0].id)
		f[0].step(Input{Kind: InputMessage, Peer: old.id, Payload: encodeRaft(raftHeader{kind: wireRaft}, m)})
		f[0].step(Input{Kind: InputPeerDown, Peer: old.id})
	})
}

// The connections of the leader are reset. One follower reconnects and renews its promise.
func TestReconnectedFollowerKeepsItsPromise(t *testing.T) {
	s, leader, f := newLeaseCluster(t)
	for _, m := range f {
		m.step(Input{Kind: InputPeerDown, Peer: leader.id})
	}
	f[0].step(Input{Kind: InputPeerUp, Peer: leader.id})
	saved := f[1].cutOff()
	s.run(700 * time.Millisecond)
	old := leader.cutOff()
	s.run(5 * time.Millisecond)
	f[1].core = saved
	f[1].tick()
	checkLeaseEndsFirst(t, old, f[0])
}

// An operator raises the election timeout with a rolling restart.
func TestLeaseDuringChangeOfElectionTimeout(t *testing.T) {
	s, leader, f := newLeaseCluster(t)
	f[0].crash()
	s.options.HeartbeatInterval = 500 * time.Millisecond
	f[0].start()
	s.run(time.Second)
	leader.step(Input{Kind: InputTransferLeader, Peer: f[0].id})
	s.run(3 * time.Second)
	checkLeaseEndsFirst(t, f[0].cutOff(), f[1])
}

// The order to campaign can arrive at any later time, and overrides all promises.
func TestTransferEndsTheLease(t *testing.T) {
	s, leader, f := newLeaseCluster(t)
	if leader.core.state.LeaseUntil <= s.now {
		t.Fatal("the leader has no lease")
	}
	f[0].cutOff()
	leader.step(Input{Kind: InputTransferLeader, Peer: f[0].id})
	for _, wait := range []time.Duration{0, 3 * time.Second} {
		s.run(wait)
		if state := leader.core.state; state.Role != Leader || state.LeaseUntil != 0 {
			t.Errorf("after %v: %v with a lease until %d, want a leader without a lease", wait, state.Role, state.LeaseUntil)
		}
	}
}

func TestPromiseOutlastsItsTerm(t *testing.T) {
	_, _, f := newLeaseCluster(t)
	c := f[0].core
	last, term := lastEntry(t, c), c.state.Term+1
	deliver(t, c, f[1].id, &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: &term})
	deliver(t, c, f[1].id, &raftpb.Message{Type: raftpb.MsgVote.Enum(), Term: &term, Index: &last.Index, LogTerm: &last.Term})
	if got := c.writes.hardState; got.Term != term || got.Vote != 0 {
		t.Errorf("the hard state is %+v, want term %d without a vote", got, term)
	}
}

// The promise covers the lease that a leader computes from the response, also with a slow clock.
func TestResponseStatesTheGrant(t *testing.T) {
	const sentAt = time.Hour
	for _, requested := range []time.Duration{0, 350 * time.Millisecond, 5 * time.Second} {
		c := newFollower(t, Options{ReadLease: true})
		c.promise = leasePromise{}
		c.heartbeatReceived(&raftpb.Message{}, raftHeader{sentAt: uint64(sentAt), lease: uint64(requested)})
		response := c.heartbeatRespHeader(&raftpb.Message{})
		lease := time.Duration(response.sentAt) + requested - sentAt
		promise := time.Duration(max(0, c.promise.until-c.now))
		if response.promised != (requested > 0) || promise != lease*8/7 || promise > c.options.ElectionTimeout {
			t.Errorf("request for %v: promised is %t, for a lease of %v and a promise of %v", requested, response.promised, lease, promise)
		}
	}
}

func TestDisabledLeaseEndsAtOnce(t *testing.T) {
	s, leader, _ := newLeaseCluster(t)
	for _, enabled := range []bool{true, false} {
		leader.step(Input{Kind: InputSetReadLease, OK: enabled})
		if got := leader.core.state.LeaseUntil > s.now; got != enabled {
			t.Errorf("the leader has a lease: %t, want %t", got, enabled)
		}
	}
}

// The time in a response of an earlier term can be from the clock of an earlier process.
func TestOnlyPromiseOfCurrentTermExtendsTheLease(t *testing.T) {
	s, leader, f := newLeaseCluster(t)
	f[0].cutOff()
	f[1].cutOff()
	s.run(300 * time.Millisecond)
	c := leader.core
	before := c.state
	header := raftHeader{kind: wireHeartbeatResp, sentAt: uint64(c.lease.lastSent), promised: true}
	for _, term := range []uint64{before.Term - 1, before.Term} {
		m := &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: &f[0].id, To: &leader.id, Term: &term}
		leader.step(Input{Kind: InputMessage, Peer: f[0].id, Payload: encodeRaft(header, m)})
		if extended := c.state.LeaseUntil > before.LeaseUntil; extended != (term == before.Term) {
			t.Errorf("a promise of term %d extends the lease of term %d: %t", term, before.Term, extended)
		}
	}
}

func TestTransferOverridesThePromise(t *testing.T) {
	_, _, f := newLeaseCluster(t)
	c := f[0].core
	last := lastEntry(t, c)
	deliver(t, c, f[1].id, &raftpb.Message{
		Type: raftpb.MsgVote.Enum(), Term: new(c.state.Term + 1), Index: &last.Index, LogTerm: &last.Term, Context: []byte(campaignTransfer),
	})
	if got := c.writes.hardState.Vote; got != f[1].id {
		t.Errorf("the follower has voted for %d, want %d", got, f[1].id)
	}
}

// The heartbeats of two leaders can arrive before the first response is sent.
func TestPromiseIsSentOnlyToItsLeaderAndTerm(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{ReadLease: true})
	c.heartbeatReceived(&raftpb.Message{From: new(uint64(2)), Term: new(uint64(5))}, raftHeader{sentAt: 1, lease: 1})
	for _, test := range []struct {
		to, term uint64
		want     bool
	}{{2, 5, true}, {3, 5, false}, {2, 4, false}, {3, 4, false}} {
		if got := c.heartbeatRespHeader(&raftpb.Message{To: &test.to, Term: &test.term}).promised; got != test.want {
			t.Errorf("the response to member %d in term %d has a promise: %t, want %t", test.to, test.term, got, test.want)
		}
	}
}

func TestResponseToUnsentHeartbeatGivesNoLease(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{ReadLease: true})
	before, from := s.state.LeaseUntil, s.played[0].id
	m := &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: &from, To: &s.id, Term: new(s.state.Term)}
	s.hear(from, encodeRaft(raftHeader{kind: wireHeartbeatResp, sentAt: uint64(s.now + int64(time.Hour)), promised: true}, m))
	s.played = nil
	s.run(500 * time.Millisecond)
	if s.state.LeaseUntil > before {
		t.Errorf("the lease was extended by %v", time.Duration(s.state.LeaseUntil-before))
	}
}

// After a restart, a member without the setting would not keep its promise.
func TestLeaseNeedsFollowersThatEnableIt(t *testing.T) {
	t.Parallel()
	s, leader, _ := newIdleCluster(t, 3)
	leader.step(Input{Kind: InputSetReadLease, OK: true})
	s.run(time.Second)
	if got := leader.core.state.LeaseUntil; got != 0 {
		t.Errorf("the leader has a lease until %d, want none", got)
	}
}

func TestStalledLeaderHasNoLease(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 1, 0, Options{ReadLease: true})
	s.syncTime = time.Hour
	s.appendEmptyEntry()
	for _, stalled := range []bool{false, true} {
		if hasLease := s.state.LeaseUntil != 0; hasLease == stalled {
			t.Errorf("the disk is stalled: %t; the leader has a lease: %t", stalled, hasLease)
		}
		s.run(1500 * time.Millisecond)
	}
}
