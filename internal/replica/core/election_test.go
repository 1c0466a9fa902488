package core

import (
	"testing"
	"time"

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
