package core

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// deliverNotice steps a notice into c, and returns the output of the next health check.
func deliverNotice(c *Core, from uint64, m noticeMessage) Output {
	c.Step(Input{Kind: InputMessage, Peer: from, Payload: m.encode()})
	c.detector.CheckSoon()
	return c.Take()
}

// A leader with a local fault does not first collect reports for an election timeout.
func TestLeaderWithLocalFaultYieldsAtOnce(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]Input{
		"full disk":   {Kind: InputFault, ID: uint64(detector.FaultFull)},
		"full memory": {Kind: InputMemory, Memory: &Memory{Size: 95, Limit: 100, Full: true, Scarce: true}},
	} {
		s, old, _ := newIdleCluster(t, 3)
		old.step(fault)
		s.run(old.core.options.HeartbeatInterval)
		if s.find(Leader) == old {
			t.Errorf("%s: member %d is still the leader", name, old.id)
		}
	}
}

func TestFollowerWithoutProbesOfItsLeaderIsFailing(t *testing.T) {
	t.Parallel()
	_, _, followers := newIdleCluster(t, 3)
	if followers[0].core.state.Failing {
		t.Error("a follower that receives all messages is failing")
	}
	c := newFollower(t, Options{})
	deliver(t, c, 2, appendMessage(lastEntry(t, c), c.state.Term+1))
	state := deliverNotice(c, 2, noticeMessage{}).State
	if !state.Failing || c.Fault() != detector.NoFault {
		t.Errorf("with only small messages, Failing is %t and the fault is %q, want true and none", state.Failing, c.Fault())
	}
}

func TestLearnerReportsItsFault(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 2)
	learner := followers[0]
	leader.appendChange(MemberChange{AddLearner, learner.id})
	s.run(time.Second)
	learner.step(Input{Kind: InputFault, ID: uint64(detector.FaultFull)})
	s.runUntil("the leader knows the fault", func() bool { return leader.core.Peers().List[0].Fault == detector.FaultFull })
}
