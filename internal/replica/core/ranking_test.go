package core

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/concord-kv/concord/internal/replica/detector"
)

func TestOrderOfTheRanking(t *testing.T) {
	t.Parallel()
	// Each voter is worse than the one before it in one field, and better in all less important
	// ones.
	ranking := []Standing{
		{responds: true, grade: detector.GradeReachesAll, stays: true, keepsUp: true, fasterDisk: true, Rank: 1, match: 2},
		{responds: true, grade: detector.GradeReachesAll, stays: true, keepsUp: true, fasterDisk: true, Rank: 1, match: 1},
		{responds: true, grade: detector.GradeReachesAll, stays: true, keepsUp: true, fasterDisk: true, Rank: 2, match: 9},
		{responds: true, grade: detector.GradeReachesAll, stays: true, keepsUp: true, match: 9},
		{responds: true, grade: detector.GradeReachesAll, stays: true, keepsUp: true, Pause: 1, match: 1},
		{responds: true, grade: detector.GradeReachesAll, stays: true, keepsUp: true, Pause: 2, fasterDisk: true, match: 9},
		{responds: true, grade: detector.GradeReachesAll, stays: true, fasterDisk: true, match: 9},
		{responds: true, grade: detector.GradeReachesAll, keepsUp: true, fasterDisk: true, match: 9},
		{responds: true, grade: detector.GradeReachesMajority, stays: true, keepsUp: true, fasterDisk: true, match: 9},
		{grade: detector.GradeReachesAll, stays: true, keepsUp: true, fasterDisk: true, match: 9},
	}
	for i, better := range ranking {
		for _, worse := range ranking[i+1:] {
			if better.Compare(worse) <= 0 || worse.Compare(better) >= 0 {
				t.Errorf("%+v does not rank above %+v", better, worse)
			}
		}
	}
}

// moveLeader makes m the leader, as the command move-leader does.
func (s *simulation) moveLeader(m *simMember) {
	s.t.Helper()
	s.find(Leader).step(Input{Kind: InputTransferLeader, Peer: m.id})
	s.run(time.Second)
	if s.find(Leader) != m {
		s.t.Fatalf("member %d has not become the leader", m.id)
	}
}

// requirePause checks the pause of m at the leader, which has led for a second.
func (s *simulation) requirePause(m *simMember, want time.Duration) {
	s.t.Helper()
	if got := s.find(Leader).core.detector.RemainingPause(m.id); got > want || got < want-2*time.Second {
		s.t.Fatalf("the pause of member %d is %v, want almost %v", m.id, got, want)
	}
}

func newQuietSimulation(t *testing.T) *simulation {
	s := newSimulation(t, 1, 3, Options{})
	s.lossless = true
	s.run(5 * time.Second)
	return s
}

func TestPauseGrowsAcrossLeaders(t *testing.T) {
	t.Parallel()
	s := newQuietSimulation(t)
	failing := s.find(Leader)
	others := []*simMember{s.members[failing.id%3], s.members[(failing.id+1)%3]}
	for i, seconds := range []time.Duration{20, 40, 80, 160, 320, 600, 600} {
		s.moveLeader(failing)
		s.moveLeader(others[i%2])
		s.requirePause(failing, seconds*time.Second)
		if !failing.core.state.FailedAsLeader(s.now) {
			t.Fatal("the member does not know its own pause")
		}
	}
	s.run(detector.SetbackMemory * time.Second)
	s.moveLeader(failing)
	s.moveLeader(others[0])
	s.requirePause(failing, 20*time.Second)
}

func TestAnnouncedStopIsNoSetback(t *testing.T) {
	t.Parallel()
	s := newQuietSimulation(t)
	old := s.find(Leader)
	old.step(Input{Kind: InputDeparture, ID: uint64(detector.Stopping)})
	s.moveLeader(s.find(Follower))
	s.requirePause(old, detector.FirstPause*time.Second)
}

func TestFailedTransferIsASetback(t *testing.T) {
	t.Parallel()
	s := newQuietSimulation(t)
	target := s.find(Follower)
	target.crash()
	s.find(Leader).step(Input{Kind: InputTransferLeader, Peer: target.id})
	s.run(2 * time.Second)
	s.requirePause(target, 20*time.Second)
}

func TestPauseDelaysNoNecessaryTransfer(t *testing.T) {
	t.Parallel()
	for name, cause := range map[string]func(*simMember){
		"stop":      func(m *simMember) { m.step(Input{Kind: InputTransferLeader}) },
		"full disk": func(m *simMember) { m.step(Input{Kind: InputFault, ID: uint64(detector.FaultFull)}) },
		"stalled disk": func(m *simMember) {
			m.diskBusy = m.sim.now + int64(time.Hour)
			m.propose("write")
		},
	} {
		s := newQuietSimulation(t)
		for i := range 12 {
			s.moveLeader(s.members[i%3])
		}
		old := s.find(Leader)
		cause(old)
		s.run(1500 * time.Millisecond)
		if s.find(Leader) == old {
			t.Errorf("%s: member %d is still the leader", name, old.id)
		}
	}
}

func TestLaggingVoterIsTheLastChoice(t *testing.T) {
	t.Parallel()
	s := newQuietSimulation(t)
	leader := s.find(Leader).core
	other := s.members[(leader.id+1)%3]
	leader.rank = func(id uint64) int { return int(oneIf(id == other.id)) }
	for _, departure := range []detector.Departure{detector.Staying, detector.Stopping} {
		other.step(Input{Kind: InputDeparture, ID: uint64(departure)})
		s.run(time.Second)
		leader.detector.BecameLeader() // each member lags until its next acknowledgement
		leader.detector.AckReceived(other.id, leader.state.Commit, leader.state.Commit)
		if id, _ := leader.successor(); id != other.id {
			t.Errorf("departure %d: the successor is %d, want %d", departure, id, other.id)
		}
	}
}

func TestSuccessorIsAnotherVoter(t *testing.T) {
	t.Parallel()
	if id, _ := newSoloLeader(t, 1, 1, Options{}).successor(); id != raft.None {
		t.Errorf("the successor of the only voter is %d, want none", id)
	}
}

func TestOnlyReplacedLeaderHasSetback(t *testing.T) {
	t.Parallel()
	s, old, f := newIdleCluster(t, 3)
	heir, observer := f[0], f[1]
	s.moveLeader(heir)
	observer.step(Input{Kind: InputPeerDown, Peer: heir.id})
	observer.step(Input{Kind: InputPeerUp, Peer: heir.id})
	s.run(time.Second)
	for _, m := range s.members {
		hasSetback := observer.core.detector.RemainingPause(m.id) > detector.FirstPause*time.Second
		knowsIt := m.core.state.FailedAsLeader(s.now)
		if want := m == old; hasSetback != want || knowsIt != want {
			t.Errorf("member %d has a setback: %t, and knows of one: %t; want %t", m.id, hasSetback, knowsIt, want)
		}
	}
}

func TestRankDecidesBetweenEqualVoters(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	for _, preferred := range s.played {
		s.rank = func(id uint64) int { return int(oneIf(id != preferred.id)) }
		if id, _ := s.successor(); id != preferred.id {
			t.Errorf("the successor is %d, want %d", id, preferred.id)
		}
	}
}
