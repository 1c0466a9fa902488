package core

import (
	"slices"
	"testing"
	"time"
)

// A member has restarted so often that the leader has no room for the record of another process.
func TestWritesAfterManyRestartsInOneTerm(t *testing.T) {
	for name, onlyVoter := range map[string]bool{"three voters": false, "only voter": true} {
		t.Run(name, func(t *testing.T) {
			s, leader, f := newIdleCluster(t, 3)
			if onlyVoter {
				leader.appendChange(MemberChange{AddLearner, f[0].id}, MemberChange{AddLearner, f[1].id})
				s.run(3 * time.Second)
			}
			term := leader.core.state.Term
			forward := func(incarnation uint64) {
				m := forwardMessage{term: term, incarnation: incarnation, stream: 1, seq: 1, count: 1, data: []byte{1, 'x'}}
				leader.step(Input{Kind: InputMessage, Peer: f[0].id, Payload: m.encode()})
			}
			for incarnation := range uint64(MaxStreams) {
				forward(incarnation)
			}
			forward(0) // a delayed copy
			s.run(time.Second)
			if got := leader.core.state.Term; got != term {
				t.Fatalf("the term is %d before the limit is exceeded, want %d", got, term)
			}
			f[1].propose("new")
			s.run(time.Second)
			if !slices.Contains(s.acknowledged, "new") {
				t.Error("the write of one more process has not succeeded within an election timeout")
			}
			forward(0)
			s.run(time.Second)
			if got := leader.machine.Executions("x"); got != MaxStreams {
				t.Errorf("%d forwarded commands were executed, want %d", got, MaxStreams)
			}
		})
	}
}

// Otherwise, the followers of an overloaded leader would resend their groups in an endless loop.
func TestFullLeaderRequestsNoGroups(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 3, Options{MaxEntryBytes: 1})
	s.run(3 * time.Second)
	c, g := s.find(Leader).core, new(Group)
	g.Add(make([]byte, 100))
	for stream := range uint64(4) {
		m := forwardMessage{term: c.state.Term, incarnation: 1, stream: stream + 1, seq: stream + 1, count: 1, data: g.Data}
		if err := c.receiveForward(s.find(Follower).id, m); err != nil || len(c.out.Messages) > 0 {
			t.Fatalf("group %d: %d responses (%v), want none", stream+1, len(c.out.Messages), err)
		}
	}
}
