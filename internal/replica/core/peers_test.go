package core

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// A learner is 200 ms away, and one client writes 200 times per second.
func TestDistantMemberGetsItsVoteBackUnderLoad(t *testing.T) {
	s, leader, followers := newIdleCluster(t, 3)
	far := followers[0]
	leader.appendChange(MemberChange{AddLearner, far.id})
	s.delay = func(from, to uint64) time.Duration {
		if from == far.id || to == far.id {
			return 100 * time.Millisecond
		}
		return 0
	}
	writeForThreeSeconds := func() {
		for range 600 {
			leader.propose("x")
			s.run(5 * time.Millisecond)
		}
	}
	far.diskBusy = s.now + int64(3*time.Second)
	writeForThreeSeconds()
	if leader.core.detector.KeepsUp(far.id) {
		t.Error("a learner that stores nothing keeps up")
	}
	writeForThreeSeconds()
	for _, p := range leader.core.Peers().List {
		if !p.CaughtUp {
			t.Errorf("member %d has not caught up; it lacks %d entries", p.ID, p.Lag)
		}
	}
	leader.appendChange(MemberChange{AddVoter, far.id})
}

func TestRecordsOfStrangersAreLimited(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	for stranger := range uint64(detector.MaxPeers + 1) {
		c.Step(Input{Kind: InputMessage, Peer: 100 + stranger, Payload: noticeMessage{}.encode()})
	}
	if got := len(c.peers); got > detector.MaxPeers {
		t.Errorf("the member has %d records, want at most %d", got, detector.MaxPeers)
	}
}

func TestOnlyWorkingLeaderDescribesPeers(t *testing.T) {
	t.Parallel()
	if follower, _, _ := newSoloFollower(t); follower.Peers().Term != 0 {
		t.Error("a follower describes its peers")
	}
	s := newSoloLeader(t, 3, 0, Options{})
	s.played[1].silent = true
	s.run(4 * time.Second)
	working, failed := s.Peers().List[0], s.Peers().List[1]
	if !working.CanLead || working.FailedFor != 0 || working.Standing.Compare(failed.Standing) <= 0 {
		t.Errorf("the working voter is described as %+v", working)
	}
	if failed.CanLead || failed.FailedFor < time.Second || failed.Unlinked != nil {
		t.Errorf("the silent voter is described as %+v", failed)
	}
	s.syncTime = time.Hour
	s.appendEmptyEntry()
	s.run(1500 * time.Millisecond)
	if !s.isLeader() || s.Peers().Term != 0 {
		t.Errorf("with a stalled disk, the member is %v and reports %+v, want a leader that reports nothing", s.state.Role, s.Peers())
	}
}

func TestOnlyWorkingVotersMustApplyChangeToSettleIt(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		peer  int
		fault detector.Fault
		want  bool
	}{
		"working voter": {peer: 0},
		"failed voter":  {peer: 0, fault: detector.FaultFull, want: true},
		"learner":       {peer: 2, want: true},
	} {
		s := newSoloLeader(t, 3, 1, Options{})
		p := s.played[test.peer]
		p.appliesUpTo, p.condition.Fault = s.conf.index-1, test.fault
		s.run(time.Second)
		if got := s.Peers().Settled; got != test.want {
			t.Errorf("%s without the change: Settled is %t, want %t", name, got, test.want)
		}
	}
}

func TestLearnerHasNoStanding(t *testing.T) {
	t.Parallel()
	if got := newSoloLeader(t, 1, 1, Options{}).Peers().List[0].Standing; got != (Standing{}) {
		t.Errorf("a learner is ranked as a leader: %+v", got)
	}
}
