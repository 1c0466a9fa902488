package replica

import (
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A paused member receives a second snapshot while the write for the first one runs.
func TestSecondSnapshotWhilePaused(t *testing.T) {
	t.Parallel()
	c, _, first := twoSnapshots(t)
	c.state.Paused = true // without a limit, checkPause does not change it
	c.Step(first)
	writes := c.Take().Writes
	if len(writes) != 1 || !writes[0].Batch.Reset {
		t.Fatalf("writes are %+v, want one that resets the log", writes)
	}
	second := first.Snapshot
	second.Index += 8
	c.Step(receivedSnapshot(c, second.Term, second))
	c.Take()
	c.Step(Input{Kind: InputWritten, Seq: writes[0].Seq})
	finishWrites(t, c)
	finishWrites(t, c)
	if got := c.storage.snapshot.Index; got != second.Index {
		t.Errorf("the member continues with snapshot %d, want %d", got, second.Index)
	}
}

// A paused member does not campaign, so the size of a member that does not lead must not pause it.
func TestOnlySizeOfLeaderPauses(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	last, term := lastEntry(t, c), c.state.Term+1
	newTerm := &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: new(uint64(3)), To: new(c.id), Term: new(term)}
	_ = c.node.Step(newTerm) // a new term without a leader
	c.Step(Input{Kind: InputMemory, Memory: &Memory{Size: 110, Limit: 100, Full: true, Scarce: true}})
	c.Take()
	if c.state.Leader != raft.None {
		t.Fatalf("the leader is %d, want none", c.state.Leader)
	}
	if err := c.receive(2, noticeMessage{applied: last.Index + 9, memory: 120}.encode()); err != nil {
		t.Fatal(err)
	}
	c.Take()
	if c.state.Paused {
		t.Error("the member has paused without a leader")
	}
	deliver(t, c, 2, appendMessage(last, term, []byte{0}))
	if !c.state.Paused {
		t.Error("the member has not paused, although it knows the size of its new leader")
	}
}

// A later leader can have an older snapshot.
func TestOlderSnapshotWhilePaused(t *testing.T) {
	t.Parallel()
	c, _, first := twoSnapshots(t)
	c.state.Paused = true
	c.Step(first)
	writes := c.Take().Writes
	older := first.Snapshot
	older.Index--
	c.Step(receivedSnapshot(c, older.Term, older))
	c.Take()
	c.Step(Input{Kind: InputWritten, Seq: writes[0].Seq})
	finishWrites(t, c)
	finishWrites(t, c)
	if got := c.storage.snapshot.Index; got != first.Snapshot.Index {
		t.Errorf("the member continues with snapshot %d, want %d", got, first.Snapshot.Index)
	}
}

// An older program announces no size, and sends no snapshot that would end a pause.
func TestNoPauseUnderOlderLeader(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	c.Step(Input{Kind: InputMemory, Memory: &Memory{Size: 10, Limit: 100, Room: 80, MaxSize: 90}})
	deliver(t, c, 2, appendMessage(lastEntry(t, c), c.state.Term+1, []byte{0}))
	c.Step(Input{Kind: InputSnapshotRefused, Snapshot: SnapshotInfo{Size: 120}})
	if c.Take().State.Paused {
		t.Error("the member has paused")
	}
}
