package core

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/detector"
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

// raftInput returns the input for a message of raft that member from has sent to c.
func raftInput(c *Core, from uint64, m *raftpb.Message) Input {
	m.From, m.To = new(from), new(c.id)
	return Input{Kind: InputMessage, Peer: from, Payload: encodeRaft(raftHeader{kind: wireKindOf(m.GetType())}, m)}
}

func messageInTerm(kind raftpb.MessageType, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: kind.Enum(), Term: new(term)}
}

// newFollowerInTerm2 returns a follower of member 2. Its log ends with the uncommitted entries 2 to
// 5.
func newFollowerInTerm2(t *testing.T, options Options) *Core {
	t.Helper()
	c := newFollower(t, options)
	deliver(t, c, 2, appendMessage(lastEntry(t, c), 2, nil, nil, nil, nil))
	return c
}

// checkInputIsRejected checks that c rejects the input with the error want, and stores nothing.
func checkInputIsRejected(t *testing.T, c *Core, in Input, want error) {
	t.Helper()
	c.Step(in)
	o := c.Take()
	if len(o.Rejected) != 1 || !errors.Is(o.Rejected[0].Err, want) || len(o.Writes) != 0 {
		t.Errorf("got the rejections %v and %d writes, want only %v", o.Rejected, len(o.Writes), want)
	}
}

func TestMessageMustMatchItsConnection(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		peer, from, to uint64
		kind           wireKind
	}{
		"other sender":    {2, 3, 1, wireHeartbeat},
		"other receiver":  {2, 2, 3, wireHeartbeat},
		"own ID":          {1, 1, 1, wireHeartbeat},
		"reserved ID":     {raft.LocalAppendThread, raft.LocalAppendThread, 1, wireHeartbeat},
		"header of reply": {2, 2, 1, wireHeartbeatResp},
	} {
		t.Run(name, func(t *testing.T) {
			m := messageInTerm(raftpb.MsgHeartbeat, 2)
			m.From, m.To = &test.from, &test.to
			in := Input{Kind: InputMessage, Peer: test.peer, Payload: encodeRaft(raftHeader{kind: test.kind}, m)}
			checkInputIsRejected(t, newFollower(t, Options{}), in, errInvalidMessage)
		})
	}
}

func TestMalformedRaftMessagesAreRejected(t *testing.T) {
	t.Parallel()
	type message = *raftpb.Message
	valid := map[raftpb.MessageType]func() message{
		raftpb.MsgApp:           func() message { return appendMessage(raftlog.Position{Index: 5, Term: 2}, 2, nil) },
		raftpb.MsgHeartbeat:     func() message { return messageInTerm(raftpb.MsgHeartbeat, 2) },
		raftpb.MsgHeartbeatResp: func() message { return messageInTerm(raftpb.MsgHeartbeatResp, 2) },
		raftpb.MsgReadIndex: func() message {
			return &raftpb.Message{Type: raftpb.MsgReadIndex.Enum(), Entries: testEntries(0, readKeyBytes, 0)}
		},
	}
	for name, test := range map[string]struct {
		kind   raftpb.MessageType
		damage func(message)
	}{
		"proposal":                   {raftpb.MsgHeartbeat, func(m message) { m.Type = raftpb.MsgProp.Enum() }},
		"snapshot without a stream":  {raftpb.MsgHeartbeat, func(m message) { m.Type = raftpb.MsgSnap.Enum() }},
		"huge term":                  {raftpb.MsgHeartbeat, func(m message) { *m.Term = maxNumber + 1 }},
		"heartbeat with entries":     {raftpb.MsgHeartbeat, func(m message) { m.Entries = testEntries(2, 0, 6) }},
		"short read position":        {raftpb.MsgHeartbeat, func(m message) { m.Context = []byte{1} }},
		"huge read position":         {raftpb.MsgHeartbeat, func(m message) { m.Context = bytes.Repeat([]byte{0xff}, 8) }},
		"short position in response": {raftpb.MsgHeartbeatResp, func(m message) { m.Context = []byte{1} }},
		"append with responses":      {raftpb.MsgApp, func(m message) { m.Responses = []message{{}} }},
		"append with a snapshot":     {raftpb.MsgApp, func(m message) { m.Snapshot = &raftpb.Snapshot{} }},
		"previous term is too high":  {raftpb.MsgApp, func(m message) { m.Entries, *m.LogTerm = nil, 3 }},
		"previous term is missing":   {raftpb.MsgApp, func(m message) { *m.LogTerm = 0 }},
		"gap before an entry":        {raftpb.MsgApp, func(m message) { *m.Entries[0].Index++ }},
		"unused type of entry":       {raftpb.MsgApp, func(m message) { m.Entries[0].Type = raftpb.EntryConfChange.Enum() }},
		"read with a term":           {raftpb.MsgReadIndex, func(m message) { m.Term = new(uint64(2)) }},
		"read without an ID":         {raftpb.MsgReadIndex, func(m message) { m.Entries = nil }},
		"read with a short ID":       {raftpb.MsgReadIndex, func(m message) { m.Entries[0].Data = []byte{1} }},
	} {
		t.Run(name, func(t *testing.T) {
			c, m := newFollowerInTerm2(t, Options{}), valid[test.kind]()
			c.Step(raftInput(c, 2, m))
			finishWrites(t, c) // fails if the undamaged message is rejected
			test.damage(m)
			checkInputIsRejected(t, c, raftInput(c, 2, m), errInvalidMessage)
		})
	}
}

// The campaign after a transfer ignores read leases, so only their holder may start it.
func TestOnlyCurrentLeaderHandsOver(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	checkInputIsRejected(t, c, raftInput(c, 3, messageInTerm(raftpb.MsgTimeoutNow, 2)), errInvalidMessage)
	checkInputIsRejected(t, c, raftInput(c, 2, messageInTerm(raftpb.MsgTimeoutNow, 3)), errInvalidMessage)
}

func TestFollowerCannotConfirmFutureReads(t *testing.T) {
	t.Parallel()
	_, leader, followers := newIdleCluster(t, 3)
	c := leader.core
	m := messageInTerm(raftpb.MsgHeartbeatResp, c.state.Term)
	m.Context = binary.LittleEndian.AppendUint64(nil, c.lease.lastReadPosition+1)
	checkInputIsRejected(t, c, raftInput(c, followers[0].id, m), errInvalidMessage)
}

func TestHeartbeatRevealsLostEntries(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	m := messageInTerm(raftpb.MsgHeartbeat, 2)
	m.Commit = new(c.writes.lastIndex + 1)
	checkInputIsRejected(t, c, raftInput(c, 2, m), ErrLostEntries)
}

// A later leader may have replaced or removed the entries of which a former leader speaks.
func TestFormerLeaderProvesNoLoss(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	deliver(t, c, 3, appendMessage(raftlog.Position{Index: 1, Term: 1}, 3, nil))
	deliver(t, c, 3, appendMessage(lastEntry(t, c), 3))
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: 2}})

	heartbeat := messageInTerm(raftpb.MsgHeartbeat, 2)
	heartbeat.Commit = new(uint64(5))
	c.Step(raftInput(c, 2, heartbeat))
	c.Step(raftInput(c, 2, appendMessage(raftlog.Position{Index: 2, Term: 2}, 2)))
	if o := c.Take(); len(o.Rejected) != 0 || o.State.LostIndex != 0 {
		t.Errorf("got the rejections %v and LostIndex %d, want none", o.Rejected, o.State.LostIndex)
	}
}

// No pending write can change an entry that was committed before the process started.
func TestLostWritesAreFoundDuringLogWrite(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	c.Step(raftInput(c, 2, messageInTerm(raftpb.MsgHeartbeat, 2)))
	if writes := c.Take().Writes; len(writes) != 1 {
		t.Fatalf("the new term caused %d log writes, want 1", len(writes))
	}
	c.Step(raftInput(c, 2, appendMessage(raftlog.Position{Index: 1, Term: 2}, 2)))
	if got := c.Take().State.LostIndex; got != 1 {
		t.Errorf("LostIndex is %d, want 1", got)
	}
}

func TestUnknownTermProvesNoLoss(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	if c.contradictsLog(raftlog.Position{Index: c.storage.last + 1, Term: 1}) {
		t.Error("an entry whose term cannot be read counts as different")
	}
}

func TestLeaderIsIgnoredOnlyBrieflyAfterClosedConnection(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	c.Step(Input{Kind: InputPeerDown, Peer: 2})
	deliver(t, c, 2, appendMessage(lastEntry(t, c), 2))
	if c.state.Leader != raft.None {
		t.Error("the member follows a late message")
	}
	c.Step(Input{Kind: InputTick, Now: c.now + int64(c.options.HeartbeatInterval)})
	deliver(t, c, 2, appendMessage(lastEntry(t, c), 2))
	if c.state.Leader != 2 {
		t.Error("the member still ignores its leader after a heartbeat interval")
	}
}

// The member was the leader before its restart.
func TestLateResponseOfPausedMemberIsIgnored(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	deliverNotice(c, 2, noticeMessage{condition: detector.Condition{Paused: true}})
	c.Step(raftInput(c, 2, messageInTerm(raftpb.MsgHeartbeatResp, c.state.Term)))
	if o := c.Take(); len(o.Rejected) != 0 || len(o.Messages) != 0 {
		t.Errorf("got the rejections %v and %d messages, want none", o.Rejected, len(o.Messages))
	}
}

func TestLogIsNotComparedWhileItIsReplaced(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	deliver(t, c, 2, appendMessage(lastEntry(t, c), 2))
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: 5}})
	c.Step(receivedSnapshot(c, 2, SnapshotInfo{Index: 9, Term: 2, ConfState: c.conf.state}))
	c.Take()
	c.storage.emptyCache()
	c.storage.log = nil // the core must not read it
	deliver(t, c, 2, appendMessage(raftlog.Position{Index: 3, Term: 2}, 2))
	if c.state.LostIndex != 0 {
		t.Errorf("LostIndex is %d, want 0", c.state.LostIndex)
	}
}
