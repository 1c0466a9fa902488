package core

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// A follower that has committed more than its leader learns of the loss only from entries. The
// leader must repeat them, although it rejects the acknowledgement.
func TestEntriesAreRepeatedForFollowerThatIsAhead(t *testing.T) {
	s := newSimulation(t, 1, 3, Options{})
	s.run(5 * time.Second)
	c, follower := s.find(Leader).core, s.find(Follower).core.id
	hasEntries := func() bool {
		m := appendMessage(lastEntry(t, c), c.state.Term, []byte("x"))
		m.To = new(follower)
		c.omitRepeatedEntries(m)
		return len(m.GetEntries()) > 0
	}
	if first, second := hasEntries(), hasEntries(); !first || second {
		t.Fatalf("the first probe has entries: %v, the second: %v; want only the first", first, second)
	}
	deliver(t, c, follower, &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: new(c.state.Term - 1), Index: new(c.writes.lastIndex)})
	if hasEntries() {
		t.Error("the probe after an acknowledgement of an earlier term has entries")
	}
	ack := &raftpb.Message{
		Type: raftpb.MsgAppResp.Enum(), From: new(follower), To: new(c.id), Term: new(c.state.Term), Index: new(c.writes.lastIndex + 9),
	}
	if err := c.receive(follower, encodeRaft(raftHeader{kind: wireRaft}, ack)); !errors.Is(err, errInvalidMessage) {
		t.Fatalf("got error %v, want %v", err, errInvalidMessage)
	}
	if !hasEntries() {
		t.Error("the probe after the acknowledgement has no entries")
	}
}

// Reads that need the confirmation of a follower with a hung disk still succeed, although raft gets
// only some of its responses.
func TestReadsThatNeedFollowerWithoutEntries(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 3)
	hung := followers[0]
	hung.diskBusy = s.now + int64(time.Hour)
	leader.step(Input{Kind: InputUnreachable, Peer: hung.id}) // raft probes it
	leader.propose("x")
	s.run(time.Second)
	followers[1].crash()
	for id := uint64(1); id <= 300; id++ {
		leader.step(Input{Kind: InputRead, ID: id, Count: 1})
		s.run(10 * time.Millisecond)
	}
	s.run(2 * leader.core.options.HeartbeatInterval)
	if c := leader.core; !c.isLeader() || !c.takesNoEntries(hung.id) || len(c.reads.pending) > 0 {
		t.Errorf("role %v, rationed %t, %d pending reads; want a leader that rations, and none",
			c.state.Role, c.takesNoEntries(hung.id), len(c.reads.pending))
	}
}
