package core

import (
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// pause pauses c for good: without a limit, checkPause changes nothing.
func pause(c *Core) {
	c.state.Paused = true
	c.memory.Room = 1 << 30
}

// asFitting marks a received snapshot as sendFittingSnapshot does.
func asFitting(in Input) Input {
	m := decodeSnapshotHeader(in.Payload)
	m.Index = new(in.Snapshot.Index)
	in.Payload = encodeRaft(raftHeader{kind: wireRaft}, m)
	return in
}

// A leader of version 0.5.0 sends entries and snapshots to a paused voter that it needs.
func TestPausedMemberStoresNothing(t *testing.T) {
	t.Parallel()
	c, _, snapshot := twoSnapshots(t)
	pause(c)
	last := lastEntry(t, c)
	c.Step(snapshot)
	c.Take()
	deliver(t, c, 2, appendMessage(last, c.state.Term+1, []byte{0}))
	if got := c.writes.lastIndex; got != last.Index {
		t.Errorf("the log ends at entry %d, want %d", got, last.Index)
	}
}

// A member of version 0.5.0 has acknowledged entries during its pause. A fitting snapshot of an
// earlier index must not remove them.
func TestPausedMemberKeepsAcknowledgedEntries(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	last, term := lastEntry(t, c), c.state.Term+1
	deliver(t, c, 2, appendMessage(last, term, nil, nil, nil))
	pause(c)
	s := SnapshotInfo{Index: last.Index + 2, Term: term, ConfState: c.conf.state}
	c.Step(asFitting(receivedSnapshot(c, term, s)))
	finishWrites(t, c)
	if snapshot, end := c.storage.snapshot.Index, c.storage.last; snapshot != s.Index || end != s.Index+1 {
		t.Errorf("snapshot %d and a log up to %d, want %d and %d", snapshot, end, s.Index, s.Index+1)
	}
}

// A paused member receives a second snapshot while the write for the first one runs.
func TestSecondSnapshotWhilePaused(t *testing.T) {
	t.Parallel()
	c, _, first := twoSnapshots(t)
	pause(c)
	c.Step(asFitting(first))
	writes := c.Take().Writes
	if len(writes) != 1 || !writes[0].Batch.Reset {
		t.Fatalf("writes are %+v, want one that resets the log", writes)
	}
	second := first.Snapshot
	second.Index += 8
	c.Step(asFitting(receivedSnapshot(c, second.Term, second)))
	c.Take()
	c.Step(Input{Kind: InputWritten, Seq: writes[0].Seq})
	finishWrites(t, c)
	finishWrites(t, c)
	if got := c.storage.snapshot.Index; got != second.Index {
		t.Errorf("the member continues with snapshot %d, want %d", got, second.Index)
	}
}

// A paused member counts as failed, so the size of a member that does not lead must not pause it.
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
	pause(c)
	c.Step(asFitting(first))
	writes := c.Take().Writes
	older := first.Snapshot
	older.Index--
	c.Step(asFitting(receivedSnapshot(c, older.Term, older)))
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
	c := newLimitedFollower(t)
	c.Step(Input{Kind: InputSnapshotRefused, Snapshot: SnapshotInfo{Size: 120}})
	if c.Take().State.Paused {
		t.Error("the member has paused")
	}
}

// newLimitedFollower returns a follower of member 2 with two new entries and a limit of 100 bytes.
func newLimitedFollower(t *testing.T) *Core {
	t.Helper()
	c := newFollower(t, Options{CacheBytes: 1 << 20})
	c.Step(Input{Kind: InputMemory, Memory: &Memory{Size: 10, Limit: 100, Room: 80, MaxSize: 90}})
	deliver(t, c, 2, appendMessage(lastEntry(t, c), c.state.Term+1, []byte{0}, []byte{0}))
	return c
}

func TestOnlyPausedFollowerFreesItsCache(t *testing.T) {
	t.Parallel()
	for leaderSize, want := range map[uint64]bool{50: false, 120: true} {
		c := newLimitedFollower(t)
		before := c.storage.bytes
		paused := deliverNotice(c, 2, noticeMessage{memory: leaderSize}).State.Paused
		if freed := c.storage.bytes < before; paused != want || freed != want {
			t.Errorf("leader of %d bytes: paused is %t and freed is %t, want %t", leaderSize, paused, freed, want)
		}
	}
}

// The state of the leader has shrunk, but the missed entries would build the large one again.
func TestPauseLastsWhileLogLeadsThroughLargeState(t *testing.T) {
	t.Parallel()
	for missed, want := range map[uint64]bool{0: false, 9: true} {
		c := newLimitedFollower(t)
		applied := c.state.Applied + missed
		if !deliverNotice(c, 2, noticeMessage{applied: applied, memory: 120}).State.Paused {
			t.Fatal("the member has not paused")
		}
		if got := deliverNotice(c, 2, noticeMessage{applied: applied, memory: 50}).State.Paused; got != want {
			t.Errorf("%d missed entries: paused is %t, want %t", missed, got, want)
		}
	}
}

// An older snapshot may be small, but the entries after it can build a state that is too large.
func TestPausedFollowerGetsOnlyNewSnapshotThatFits(t *testing.T) {
	t.Parallel()
	const room = 1 << 20
	_, leader, followers := newIdleCluster(t, 3)
	c := leader.core
	wantTransfers := func(when string, want int) {
		t.Helper()
		o := deliverNotice(c, followers[0].id, noticeMessage{condition: detector.Condition{Paused: true}, memory: room})
		if got := len(o.Snapshots); got != want {
			t.Fatalf("%s: the leader sends %d snapshots, want %d", when, got, want)
		}
	}
	wantTransfers("at the start of the pause", 0)
	wantTransfers("while the leader takes a snapshot", 0)
	s := SnapshotInfo{Index: c.state.Applied, Term: c.state.Term, ConfState: c.conf.state, Memory: room + 1}
	c.Step(Input{Kind: InputSnapshotCreated, Snapshot: s, Index: s.Index})
	wantTransfers("with a snapshot that is too large", 0)
	s.Memory = room
	c.Step(Input{Kind: InputSnapshotMeasured, Snapshot: s})
	wantTransfers("with a snapshot that fits", 1)
}
