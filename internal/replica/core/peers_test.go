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
