package core

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// A candidate deposes the leader and then does not win the election. There must be a
// leader again long before the election timeout.
func TestDeposedLeader(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 3, Options{ElectionTimeout: 20 * time.Second, HeartbeatInterval: 100 * time.Millisecond})
	s.run(3 * time.Second)
	leader := s.find(Leader)
	candidate := leader.core.id%3 + 1
	m := &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: new(leader.core.state.Term + 1), From: new(candidate), To: new(leader.core.id)}
	leader.core.Step(Input{Kind: InputMessage, Peer: candidate, Now: s.now, Payload: encodeRaft(raftHeader{kind: wireRaft}, m)})
	leader.handle(leader.core.Take())
	if role := leader.core.state.Role; role != Follower {
		t.Fatalf("role after a message of a later term: %v, want %v", role, Follower)
	}
	s.run(2 * time.Second)
	s.find(Leader)
}
