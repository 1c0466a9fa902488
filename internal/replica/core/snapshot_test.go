package core

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/detector"
	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// A former leader has an uncommitted entry at the index of a snapshot that it receives. It crashes
// after it has stored the snapshot, and before it has reset its log.
func TestReceivedSnapshotOverConflictingLog(t *testing.T) {
	s := newSimulation(t, 1, 3, Options{})
	s.lossless = true
	s.run(3 * time.Second)
	old := s.find(Leader)
	old.propose("common")
	s.run(time.Second)
	for _, m := range s.members {
		if m != old {
			m.crash()
		}
	}
	old.propose("uncommitted")
	s.run(50 * time.Millisecond)
	old.crash()
	for _, m := range s.members {
		if m != old {
			m.start()
		}
	}
	s.run(5 * time.Second)
	leader := s.find(Leader)
	index := leader.core.state.Applied
	leader.step(Input{Kind: InputTakeSnapshot}) // as FreeDiskSpace does, after damage or on a full disk
	s.run(time.Second)
	leader.step(Input{Kind: InputSnapshotsRemoved, Index: index})
	s.run(time.Second)

	old.start()
	for i := 0; old.snaps.List()[0].Index != index; i++ {
		if i > 3_000_000 {
			t.Fatal("no snapshot was received")
		}
		s.run(10 * time.Microsecond)
	}
	old.crash()
	term, _ := old.log.Term(index)
	t.Logf("snapshot %d has term %d, the log entry has term %d", index, old.snaps.List()[0].Term, term)
	old.start()
	events := s.seq
	for range 5 {
		leader.propose(time.Duration(s.now).String())
		s.run(time.Second)
	}
	if st := old.core.state; st.Applied < leader.core.state.Applied || st.LostIndex != 0 {
		t.Errorf("after 5 s and %d events the member has applied %d of %d entries, LostIndex %d",
			s.seq-events, st.Applied, leader.core.state.Applied, st.LostIndex)
	}
}

// raft repeats its request with each heartbeat. A second snapshot would truncate the log up to the
// first one, before the scheduled backups have uploaded these entries.
func TestRepeatedRequestTakesOneSnapshot(t *testing.T) {
	t.Parallel()
	c, created, _ := twoSnapshots(t)
	c.storage.snapshotRequested = true
	if !c.beginSnapshotIfDue() {
		t.Fatal("the first request starts no snapshot")
	}
	c.storage.snapshotRequested = true
	c.snapshotCreated(created.Snapshot, created.Index)
	if c.beginSnapshotIfDue() {
		t.Error("a request during a snapshot starts a second one")
	}
}

// Two snapshots can have the same index if voters have returned to old copies of their disks.
func TestLogContinuesWithTermOfInstalledSnapshot(t *testing.T) {
	t.Parallel()
	c, _, first := twoSnapshots(t)
	second := first.Snapshot
	second.Term++
	c.Step(first)
	c.Step(receivedSnapshot(c, second.Term, second))
	finishWrites(t, c)
	if got := lastEntry(t, c); got.Index != second.Index || got.Term != second.Term {
		t.Errorf("the log ends at %+v, want entry %d of term %d", got, second.Index, second.Term)
	}
}

func startsSnapshot(tasks []Task) bool {
	return slices.ContainsFunc(tasks, func(t Task) bool { return t.TakeSnapshot != nil })
}

// createdSnapshotAt returns the report of a snapshot in the current term that is the only one on
// disk.
func createdSnapshotAt(c *Core, index uint64) Input {
	s := SnapshotInfo{Index: index, Term: c.state.Term, ConfState: c.conf.state, Size: 7, Memory: 9}
	return Input{Kind: InputSnapshotCreated, Snapshot: s, Index: index}
}

func TestGrowingLogStartsOneSnapshotAtATime(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{SnapshotBytes: 1024})
	commit := func(index uint64) []Task {
		return deliver(t, c, 2, appendMessage(raftlog.Position{Index: index, Term: 2}, 2))
	}
	if startsSnapshot(commit(2)) {
		t.Error("a short log starts a snapshot")
	}
	if !startsSnapshot(commit(5)) {
		t.Error("a long log starts no snapshot")
	}
	c.Step(Input{Kind: InputTakeSnapshot})
	if startsSnapshot(finishWrites(t, c)) {
		t.Error("a second snapshot starts during the first one")
	}
	c.Step(createdSnapshotAt(c, 5))
	if !startsSnapshot(finishWrites(t, c)) {
		t.Error("the requested snapshot does not start after the first one")
	}
}

func TestLogIsTruncatedOnlyAfterItRecordsSnapshot(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	c.Step(raftInput(c, 2, appendMessage(lastEntry(t, c), 2, nil)))
	earlier := c.Take().Writes[0]
	c.Step(createdSnapshotAt(c, 5))
	record := c.Take().Writes[0]
	c.Step(Input{Kind: InputSnapshotsRemoved, Index: 5})
	c.Step(Input{Kind: InputWritten, Seq: earlier.Seq})
	if first := c.Take().TruncateBefore; first != 0 {
		t.Errorf("the log is truncated before entry %d while the record is not durable", first)
	}
	c.Step(Input{Kind: InputWritten, Seq: record.Seq})
	if first := c.Take().TruncateBefore; first != 6 {
		t.Errorf("the log is truncated before entry %d, want 6", first)
	}
}

// holdFrom is a LogHold that needs a fixed index.
type holdFrom uint64

func (h holdFrom) NeededIndex() uint64 { return uint64(h) }

func TestLogIsHeldWhileDiskAllows(t *testing.T) {
	t.Parallel()
	fault := func(f detector.Fault) Input { return Input{Kind: InputFault, ID: uint64(f)} }
	for name, test := range map[string]struct {
		options Options
		event   Input
		first   uint64
	}{
		"reader needs entries":     {options: Options{LogHold: holdFrom(3)}, first: 3},
		"reader needs none":        {options: Options{LogHold: holdFrom(0)}, first: 6},
		"reader is too far behind": {options: Options{LogHold: holdFrom(3), CatchUpBytes: 1}, first: 6},
		"disk is full":             {Options{LogHold: holdFrom(3)}, fault(detector.FaultFull), 6},
		"log is damaged":           {Options{LogHold: holdFrom(3)}, fault(detector.FaultDamaged), 6},
		"next snapshot has failed": {Options{LogHold: holdFrom(3)}, Input{Kind: InputSnapshotFailed}, 6},
	} {
		c := newFollowerInTerm2(t, test.options)
		c.Step(createdSnapshotAt(c, 5))
		finishWrites(t, c)
		c.Step(test.event)
		c.Step(Input{Kind: InputSnapshotsRemoved, Index: 5})
		if got := c.storage.first; got != test.first {
			t.Errorf("%s: the log starts at entry %d, want %d", name, got, test.first)
		}
	}
}

// A damaged file can contain only entries that raft has already discarded.
func TestDamagedLogIsTruncatedAgain(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	c.Step(Input{Kind: InputFault, ID: uint64(detector.FaultDamaged)})
	c.Step(Input{Kind: InputSnapshotsRemoved, Index: 1})
	if first := c.Take().TruncateBefore; first != 2 {
		t.Errorf("the log is truncated before entry %d, want 2", first)
	}
}

func TestLeaderKeepsEntriesForSlowFollower(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 3)
	c, slow := leader.core, followers[0]
	slow.diskBusy = s.now + int64(time.Hour)
	leader.propose("x")
	s.run(50 * time.Millisecond)
	c.Step(createdSnapshotAt(c, c.state.Applied))
	finishWrites(t, c)
	if want := slow.log.LastIndex() + 1; c.storage.first != want {
		t.Errorf("the log starts at entry %d, want %d", c.storage.first, want)
	}
}

// newLeaderWithOutdatedFollower returns a leader that has removed entries which the follower needs.
// One applied entry follows its snapshot.
func newLeaderWithOutdatedFollower(t *testing.T) (c *Core, follower uint64) {
	t.Helper()
	s, leader, followers := newIdleCluster(t, 3)
	c, follower = leader.core, followers[0].id
	followers[0].crash()
	for _, cmd := range []string{"a", "b", "c"} {
		leader.propose(cmd)
		s.run(time.Second)
	}
	c.Step(createdSnapshotAt(c, c.state.Applied-1))
	c.Step(Input{Kind: InputUnreachable, Peer: follower})
	finishWrites(t, c)
	return c, follower
}

// answerHeartbeatOf steps a follower's heartbeat response into the leader c.
func answerHeartbeatOf(c *Core, follower uint64) Output {
	c.Step(raftInput(c, follower, messageInTerm(raftpb.MsgHeartbeatResp, c.state.Term)))
	return c.Take()
}

// The follower must not need a second snapshot, although the leader takes one before the follower
// has acknowledged the first.
func TestFollowerContinuesWithEntriesAfterSnapshot(t *testing.T) {
	t.Parallel()
	for _, duringTransfer := range []bool{true, false} {
		c, follower := newLeaderWithOutdatedFollower(t)
		if n := len(answerHeartbeatOf(c, follower).Snapshots); n != 1 {
			t.Fatalf("the leader sends %d snapshots, want 1", n)
		}
		events := []Input{{Kind: InputSnapshotSent, Peer: follower, OK: true}, createdSnapshotAt(c, c.state.Applied)}
		if duringTransfer {
			slices.Reverse(events)
		}
		for _, in := range events {
			c.Step(in)
			finishWrites(t, c)
		}
		if o := answerHeartbeatOf(c, follower); len(o.Snapshots) != 0 || !sends(t, o, raftpb.MsgApp, follower) {
			t.Errorf("during the transfer: %t; the leader sends %d more snapshots, want only entries", duringTransfer, len(o.Snapshots))
		}
	}
}

// The receiver needs the sizes to refuse a snapshot that exceeds its memory or disk.
func TestSnapshotHeaderAnnouncesSizes(t *testing.T) {
	t.Parallel()
	c, follower := newLeaderWithOutdatedFollower(t)
	header := answerHeartbeatOf(c, follower).Snapshots[0].Header
	want := SnapshotInfo{Size: c.storage.snapshot.Size, Memory: c.storage.snapshot.Memory}
	if got, fitting := ParseSnapshotHeader(header); got != want || fitting {
		t.Errorf("the header announces %+v (fitting: %t), want %+v", got, fitting, want)
	}
	overflow := encodeRaft(raftHeader{kind: wireRaft}, &raftpb.Message{Context: bytes.Repeat([]byte{0xff}, 11)})
	for _, invalid := range [][]byte{nil, append(header, 0xff), overflow} {
		if got, _ := ParseSnapshotHeader(invalid); got != (SnapshotInfo{}) {
			t.Errorf("the invalid header %x announces %+v", invalid, got)
		}
	}
}

func TestOneSnapshotTransferPerMember(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	send := func(members ...uint64) (started []uint64) {
		for _, id := range members {
			c.send(&raftpb.Message{Type: raftpb.MsgSnap.Enum(), To: new(id), Snapshot: raftSnapshot(c.storage.snapshot)})
		}
		for _, transfer := range c.Take().Snapshots {
			started = append(started, transfer.To)
		}
		return started
	}
	if got := send(2, 2, 3); !slices.Equal(got, []uint64{2, 3}) {
		t.Errorf("transfers to %v have started, want 2 and 3", got)
	}
	c.Step(Input{Kind: InputSnapshotSent, Peer: 3})
	if got := send(2, 3); !slices.Equal(got, []uint64{3}) {
		t.Errorf("after the end of the transfer to 3, transfers to %v have started, want 3", got)
	}
}

func TestInvalidSnapshotHeadersAreRejected(t *testing.T) {
	t.Parallel()
	type transfer struct {
		*raftpb.Message
		kind wireKind
		file SnapshotInfo
	}
	for name, damage := range map[string]func(*transfer){
		"kind of a heartbeat": func(s *transfer) { s.kind = wireHeartbeat },
		"type of an append":   func(s *transfer) { s.Type = raftpb.MsgApp.Enum() },
		"other sender":        func(s *transfer) { *s.From = 3 },
		"other receiver":      func(s *transfer) { *s.To = 3 },
		"huge term":           func(s *transfer) { *s.Term = maxNumber + 1 },
		"entries":             func(s *transfer) { s.Entries = testEntries(2, 0, 10) },
		"responses":           func(s *transfer) { s.Responses = []*raftpb.Message{{}} },
		"file of other index": func(s *transfer) { s.file.Index-- },
		"file of other term":  func(s *transfer) { s.file.Term-- },
		"no index":            func(s *transfer) { s.file.Index, *s.Snapshot.Metadata.Index = 0, 0 },
		"no term":             func(s *transfer) { s.file.Term, *s.Snapshot.Metadata.Term = 0, 0 },
		"no voters":           func(s *transfer) { s.file.ConfState = &raftpb.ConfState{} },
	} {
		t.Run(name, func(t *testing.T) {
			c := newFollower(t, Options{})
			in := receivedSnapshot(c, 2, SnapshotInfo{Index: 9, Term: 2, ConfState: c.conf.state})
			s := transfer{decodeSnapshotHeader(in.Payload), wireRaft, in.Snapshot}
			damage(&s)
			in.Payload, in.Snapshot = encodeRaft(raftHeader{kind: s.kind}, s.Message), s.file
			checkInputIsRejected(t, c, in, errInvalidMessage)
		})
	}
}

func TestIgnoredSnapshotsDoNotAccumulate(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	for range 2 * maxReceived {
		c.Step(receivedSnapshot(c, 1, c.storage.snapshot))
		finishWrites(t, c)
	}
	if n := len(c.snapshots.received); n > maxReceived {
		t.Errorf("the member remembers %d snapshots, want at most %d", n, maxReceived)
	}
}

// The member is in term 3 when a snapshot of member 2 arrives.
func TestSnapshotFromAnotherTerm(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		fromMember3          raftpb.MessageType
		senderTerm           uint64
		leader, term, stored uint64
	}{
		"transfer outlasts its term": {raftpb.MsgHeartbeat, 2, 3, 3, 9},
		"no leader is known":         {raftpb.MsgAppResp, 2, raft.None, 3, 1},
		"sender is the next leader":  {raftpb.MsgHeartbeat, 4, 2, 4, 9},
	} {
		c := newFollower(t, Options{})
		c.Step(raftInput(c, 3, messageInTerm(test.fromMember3, 3)))
		finishWrites(t, c)
		c.Step(receivedSnapshot(c, test.senderTerm, SnapshotInfo{Index: 9, Term: test.senderTerm, ConfState: c.conf.state}))
		finishWrites(t, c)
		if c.state.Leader != test.leader || c.state.Term != test.term || c.storage.snapshot.Index != test.stored {
			t.Errorf("%s: leader %d, term %d and snapshot %d, want %d, %d and %d",
				name, c.state.Leader, c.state.Term, c.storage.snapshot.Index, test.leader, test.term, test.stored)
		}
	}
}

// Further snapshots would fill the disk of a member that does not finish the installation.
func TestInstallationLastsUntilSnapshotIsLoaded(t *testing.T) {
	t.Parallel()
	c, _, received := twoSnapshots(t)
	check := func(when string, want bool) {
		t.Helper()
		if got := c.IsInstalling(); got != want {
			t.Errorf("%s: IsInstalling is %t, want %t", when, got, want)
		}
	}
	check("before the snapshot", false)
	c.Step(received)
	check("after its arrival", true)
	write := c.Take().Writes[0]
	check("during the log write", true)
	c.Step(Input{Kind: InputWritten, Seq: write.Seq})
	finishWrites(t, c)
	check("while the state machine loads it", true)
	c.state.Paused = true
	check("while memory is lacking", false)
	c.state.Paused = false
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: received.Snapshot.Index}})
	check("at the end", false)
}

func TestOlderSnapshotIsIgnoredAfterInstallation(t *testing.T) {
	t.Parallel()
	c, created, received := twoSnapshots(t)
	c.Step(received)
	finishWrites(t, c)
	c.Step(created)
	if got := c.storage.snapshot.Index; got != received.Snapshot.Index {
		t.Errorf("the newest snapshot is %d, want %d", got, received.Snapshot.Index)
	}
}

// A receiver that trusts the sizes of another snapshot can run out of memory.
func TestSizesBelongToOneSnapshot(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	older, newer := c.storage.snapshot, createdSnapshotAt(c, 5)
	c.Step(newer)
	c.Step(Input{Kind: InputSnapshotMeasured, Snapshot: older})
	if got := c.storage.snapshot; got != newer.Snapshot {
		t.Errorf("the measurement of another snapshot has changed %+v to %+v", newer.Snapshot, got)
	}
	c.send(&raftpb.Message{Type: raftpb.MsgSnap.Enum(), To: new(uint64(2)), Snapshot: raftSnapshot(older)})
	if got, _ := ParseSnapshotHeader(c.Take().Snapshots[0].Header); got != (SnapshotInfo{}) {
		t.Errorf("the header of the older snapshot announces %+v", got)
	}
}

func TestMembersTakeSnapshotsAtDifferentEntries(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 5, Options{SnapshotBytes: 32 << 10})
	s.lossless = true
	s.run(3 * time.Second)
	firstSnapshots := map[uint64]uint64{} // the member, by the index of its snapshot
	for i := 0; len(firstSnapshots) < len(s.members) && i < 1000; i++ {
		s.find(Leader).propose(fmt.Sprintf("%0100d", i))
		s.run(20 * time.Millisecond)
		for _, m := range s.members {
			if index := m.core.storage.snapshot.Index; index > 1 {
				if other, isTaken := firstSnapshots[index]; isTaken && other != m.id {
					t.Fatalf("members %d and %d have both taken a snapshot at entry %d", other, m.id, index)
				}
				firstSnapshots[index] = m.id
			}
		}
	}
	if len(firstSnapshots) < len(s.members) {
		t.Errorf("only these snapshots were taken: %v", firstSnapshots)
	}
}
