package core

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// The other voters have returned to old copies of their disks, and this member has removed the
// entries that differ.
func TestLostWritesInRemovedEntries(t *testing.T) {
	t.Parallel()
	c, _, received := twoSnapshots(t)
	c.Step(received)
	finishWrites(t, c)
	snapshot := received.Snapshot
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: snapshot.Index}})
	removed := raftlog.Position{Index: snapshot.Index - 2, Term: snapshot.Term}

	deliver(t, c, 2, appendMessage(removed, snapshot.Term+1))
	if c.state.LostIndex != 0 {
		t.Fatalf("LostIndex is %d after a late message of a correct leader, want 0", c.state.LostIndex)
	}
	deliver(t, c, 2, appendMessage(removed, snapshot.Term+1, []byte{0}))
	if want := removed.Index + 1; c.state.LostIndex != want {
		t.Errorf("LostIndex is %d, want %d", c.state.LostIndex, want)
	}
}

// The leader would answer each rejection with the same message, and would count an acknowledgement
// as a copy of its own entries.
func TestNoResponseToEntriesThatContradictCommittedOnes(t *testing.T) {
	t.Parallel()
	c, _, received := twoSnapshots(t)
	c.Step(received)
	finishWrites(t, c)
	snapshot := received.Snapshot
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: snapshot.Index}})
	term := snapshot.Term + 1
	responds := func(previous raftlog.Position) bool {
		m := appendMessage(previous, term)
		m.From, m.To = new(uint64(2)), new(c.id)
		if err := c.stepMessage(m, raftHeader{}); err != nil {
			t.Fatal(err)
		}
		defer finishWrites(t, c)
		return c.node.HasReady()
	}
	common := raftlog.Position{Index: snapshot.Index, Term: snapshot.Term}
	if !responds(common) {
		t.Error("the member ignores a leader with the same log")
	}
	if responds(raftlog.Position{Index: snapshot.Index, Term: term}) {
		t.Error("the member responds to a leader with another committed entry")
	}
	if responds(common) {
		t.Error("the member acknowledges the next probe of that leader, which has no entries")
	}
}

// The log and the state of this member may be the only copy of the writes that the leader lacks.
func TestSnapshotDoesNotReplaceLostWrites(t *testing.T) {
	t.Parallel()
	c, _, received := twoSnapshots(t)
	c.state.LostIndex = 2
	c.Step(received)
	if writes := c.Take().Writes; len(writes) != 0 {
		t.Errorf("the member installs the snapshot: %+v", writes)
	}
}

func TestImpossibleTermsAndIndexesAreRejected(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	const term = 5
	message := func(m *raftpb.Message) Input {
		m.From, m.To = new(uint64(2)), new(c.id)
		return Input{Kind: InputMessage, Peer: 2, Payload: encodeRaft(raftHeader{kind: wireRaft}, m)}
	}
	entry := func(previous raftlog.Position, entryTerm uint64) Input {
		m := appendMessage(previous, term, nil)
		m.Entries[0].Term = &entryTerm
		return message(m)
	}
	snapshot := func(index, snapshotTerm uint64) Input {
		return receivedSnapshot(c, term, SnapshotInfo{Index: index, Term: snapshotTerm, ConfState: c.conf.state})
	}
	for name, in := range map[string]Input{
		"message without a term":     message(&raftpb.Message{Type: raftpb.MsgVoteResp.Enum()}),
		"entry without a term":       entry(raftlog.Position{}, 0),
		"entry with a falling term":  entry(raftlog.Position{Index: 2, Term: term}, term-1),
		"entry of a future term":     entry(raftlog.Position{Index: 2, Term: term}, term+1),
		"snapshot of a future term":  snapshot(9, term+1),
		"snapshot with a huge index": snapshot(maxNumber+1, term),
	} {
		c.Step(in)
		o := c.Take()
		if len(o.Rejected) != 1 || !errors.Is(o.Rejected[0].Err, errInvalidMessage) || len(o.Writes) != 0 {
			t.Errorf("%s: got the rejections %v and %d writes, want only %v", name, o.Rejected, len(o.Writes), errInvalidMessage)
		}
	}
}
