package core

import (
	"fmt"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// A majority answers heartbeats, but receives no entries. Neither the acknowledgements of the
// minority nor the leader's own writes of further entries may delay its resignation.
func TestNewEntriesDoNotExcuseTheLeader(t *testing.T) {
	t.Parallel()
	for voters, syncTime := range map[int]time.Duration{5: 0, 3: 15 * time.Millisecond} {
		s, leader, followers := newIdleCluster(t, voters)
		s.delay = func(_, _ uint64) time.Duration { return 15 * time.Millisecond }
		waiting := 0
		write := func() { // collects calls as package replica does
			waiting++
			if leader.core.ReadyForGroup(waiting, int64(waiting)) {
				leader.groups++
				g := &Group{Seq: leader.groups}
				for ; waiting > 0; waiting-- {
					g.Add(fmt.Append(nil, g.Seq, waiting))
				}
				leader.diskBusy = s.now + int64(syncTime)
				leader.step(Input{Kind: InputPropose, Group: g})
			}
			s.run(137 * time.Millisecond)
		}
		for range 20 {
			write()
		}
		for _, f := range followers[:voters/2+1] {
			f.core.state.LostIndex = 1 // makes it ignore appends, without reporting a fault
		}
		began := s.now
		for leader.core.isLeader() && s.now-began < int64(time.Minute) {
			write()
		}
		if took := time.Duration(s.now - began); took > 4*time.Second {
			t.Errorf("%d voters: the leader stepped down after %v without a commit, want about 3s", voters, took)
		}
	}
}

func TestCutOffLeaderStepsDownOnlyForEligibleVoter(t *testing.T) {
	t.Parallel()
	for _, eligible := range []bool{true, false} {
		s := newSoloLeader(t, 3, 0, Options{})
		for _, p := range s.played {
			p.receivesFrom = nil
			p.condition.Eligible = eligible
		}
		s.run(4 * time.Second)
		if resigned := s.state.Resigned != 0; resigned != eligible || s.isLeader() == eligible {
			t.Errorf("the others are eligible: %t; the member is %v and has resigned: %t", eligible, s.state.Role, resigned)
		}
	}
}

func TestStalledLeaderStepsDownIfItsTransferFails(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	s.syncTime = time.Hour
	s.appendEmptyEntry()
	s.run(1500 * time.Millisecond)
	if !s.conf.transferring {
		t.Error("the leader has started no transfer after one election timeout")
	}
	s.run(time.Second)
	if s.isLeader() {
		t.Error("the member still leads after two election timeouts")
	}
}

func TestStalledLeaderStaysIfNoVoterIsBetter(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		voters      int
		othersStore bool
	}{
		"only voter":         {voters: 1},
		"others are slow":    {voters: 3, othersStore: true},
		"others are stalled": {voters: 3},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSoloLeader(t, test.voters, 0, Options{})
			for _, p := range s.played {
				p.condition.Busy = true
			}
			if !test.othersStore {
				s.stopStoring(s.played...)
			}
			term := s.state.Term
			s.syncTime = time.Hour
			s.appendEmptyEntry()
			s.run(5*time.Second, func() {
				if !s.leadsTerm(term) || s.conf.transferring {
					t.Fatalf("the leader gives up its role after a write of %v", s.writeDuration())
				}
			})
		})
	}
}

func TestLoadDoesNotExcuseLocalFault(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	for _, p := range s.played {
		p.condition.Busy = true
	}
	s.run(time.Second)
	s.input(Input{Kind: InputFault, ID: uint64(detector.FaultFull)})
	if !s.conf.transferring {
		t.Error("a leader with a full disk starts no transfer")
	}
}

// One follower receives no large messages of the leader, and the other one never takes over. No
// writes are possible during an attempt.
func TestOutrankedLeaderPausesBetweenTransfers(t *testing.T) {
	t.Parallel()
	for better := range 2 {
		s := newSoloLeader(t, 3, 0, Options{})
		heir, unlinked := s.played[better], s.played[1-better]
		unlinked.receivesFrom = []uint64{heir.id}
		s.run(900 * time.Millisecond)
		if s.state.Yielded != 0 {
			t.Error("the leader yields before it has collected reports for an election timeout")
		}
		var blocked time.Duration
		s.run(6*time.Second, func() {
			if s.conf.transferring {
				blocked += s.options.HeartbeatInterval
			}
		})
		if !s.isLeader() || blocked < time.Second || blocked > 2500*time.Millisecond {
			t.Errorf("the member is %v after transfers of %v, want a leader after two attempts", s.state.Role, blocked)
		}
		if !sends(t, s.output, raftpb.MsgTimeoutNow, heir.id) || sends(t, s.output, raftpb.MsgTimeoutNow, unlinked.id) {
			t.Errorf("the leader has not chosen member %d, which is linked to all voters", heir.id)
		}
	}
}

// Each commit waits for the disk of the leader, and later entries are always waiting.
func TestLeaderThatCommitsNeedsNoIdleMoment(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 2, 0, Options{})
	s.syncTime = 300 * time.Millisecond
	s.run(5*time.Second, s.appendEmptyEntry)
	if !s.isLeader() {
		t.Error("the leader has stepped down")
	}
}

// The only follower with all entries stops storing, while another member catches up slowly.
func TestLeaderWaitsOnlyForVoterThatCatchesUp(t *testing.T) {
	t.Parallel()
	for learners, want := range []bool{true, false} {
		s := newSoloLeader(t, 3-learners, learners, Options{})
		current, behind := s.played[0], s.played[1]
		s.stopStoring(behind)
		for range 60 {
			s.appendEmptyEntry()
		}
		s.run(time.Second)
		s.stopStoring(current)
		s.appendEmptyEntry()
		s.run(5*time.Second, func() { behind.storesUpTo++ })
		if s.isLeader() != want {
			t.Errorf("%d learners: the member still leads: %t, want %t", learners, s.isLeader(), want)
		}
	}
}

// Each attempt would delay the deletions that end the fault.
func TestLeaderStaysIfAllVotersHaveItsFault(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	for _, p := range s.played {
		p.condition = detector.Condition{Fault: detector.FaultFull}
	}
	s.run(time.Second)
	s.input(Input{Kind: InputFault, ID: uint64(detector.FaultFull)})
	s.run(3 * time.Second)
	if !s.isLeader() || s.state.Yielded != 0 {
		t.Errorf("the member is %v, and has yielded at %d", s.state.Role, s.state.Yielded)
	}
}
