package core

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/storage/raftlog"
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

func TestEntriesAreSentOnceUntilFollowerAcceptsThem(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	hasEntries := func(previous uint64) bool {
		m := appendMessage(raftlog.Position{Index: previous, Term: 2}, 2, nil)
		m.To = new(uint64(2))
		c.omitRepeatedEntries(m)
		return len(m.GetEntries()) > 0
	}
	if !hasEntries(4) || !hasEntries(5) {
		t.Fatal("new entries are omitted")
	}
	for name, response := range map[string]*raftpb.Message{
		"rejection":               {Index: new(uint64(5)), Reject: new(true)},
		"earlier acknowledgement": {Index: new(uint64(4))},
	} {
		response.From, response.Term = new(uint64(2)), new(uint64(2))
		c.appendAnswered(response)
		if hasEntries(5) {
			t.Errorf("%s: the entries are sent again", name)
		}
	}
}

// Each read causes a heartbeat response, which must not cost the leader a read of its log.
func TestFollowerWithoutEntriesGetsOneAppendPerInterval(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 3)
	hung := followers[0]
	hung.diskBusy = s.now + int64(time.Hour)
	leader.step(Input{Kind: InputUnreachable, Peer: hung.id}) // raft probes it
	leader.propose("x")
	s.run(time.Second)
	appends := 0
	for range 10 {
		if sends(t, answerHeartbeatOf(leader.core, hung.id), raftpb.MsgApp, hung.id) {
			appends++
		}
	}
	if appends > 1 {
		t.Errorf("the leader sends %d appends, want at most 1", appends)
	}
}
