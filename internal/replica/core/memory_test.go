package core

import (
	"testing"
	"time"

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

// A leader sends entries and snapshots until it has learned of the pause.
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

// Without an announced size, nothing would end a pause.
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

func TestRoomWithoutMemberNeedsEveryMajority(t *testing.T) {
	t.Parallel()
	simple := &raftpb.ConfState{Voters: []uint64{1, 2, 3}}
	joint := &raftpb.ConfState{Voters: []uint64{1, 2, 3}, VotersOutgoing: []uint64{1, 2, 4}}
	for _, test := range []struct {
		conf     *raftpb.ConfState
		withRoom *[]uint64
		want     bool
	}{
		{simple, nil, false},
		{simple, &[]uint64{1, 2}, false},
		{simple, &[]uint64{2, 3}, true},
		{joint, &[]uint64{2, 3}, false},
		{joint, &[]uint64{2, 4}, false},
		{joint, &[]uint64{2, 3, 4}, true},
	} {
		s := State{confState: test.conf, withRoom: test.withRoom}
		if got := s.HasRoomWithout(1); got != test.want {
			t.Errorf("%v with room on %v: HasRoomWithout(1) is %t, want %t", test.conf, test.withRoom, got, test.want)
		}
	}
}

// pausesWith reports whether c is paused after the measurement m.
func pausesWith(c *Core, m Memory) bool {
	c.Step(Input{Kind: InputMemory, Memory: &m})
	c.detector.CheckSoon()
	return c.Take().State.Paused
}

func TestOnlyFullMemberPausesWhileOthersHaveRoom(t *testing.T) {
	t.Parallel()
	_, _, followers := newIdleCluster(t, 3)
	for _, full := range []bool{false, true} {
		if got := pausesWith(followers[0].core, Memory{Size: 10, Limit: 100, MaxSize: 90, Full: full}); got != full {
			t.Errorf("full is %t, but paused is %t", full, got)
		}
	}
	if pausesWith(newFollower(t, Options{}), Memory{Size: 10, Limit: 100, MaxSize: 90, Full: true}) {
		t.Error("a full member pauses, although no other one has reported room")
	}
}

func TestStateWithinLimitStartsNoPause(t *testing.T) {
	t.Parallel()
	c := newLimitedFollower(t)
	if deliverNotice(c, 2, noticeMessage{memory: uint64(c.memory.MaxSize + 1)}).State.Paused {
		t.Error("the member has paused")
	}
}

// The state had 120 bytes under the previous leader. A paused leader has yet to apply that size.
func TestRunningLeaderForgetsSizeOfPreviousLeader(t *testing.T) {
	t.Parallel()
	for _, paused := range []bool{false, true} {
		_, leader, _ := newIdleCluster(t, 3)
		c := leader.core
		c.memory.leaderSize = 120
		c.state.Paused = paused
		if got := pausesWith(c, Memory{Size: 50, Limit: 100, MaxSize: 90}); got != paused {
			t.Errorf("paused has changed from %t to %t", paused, got)
		}
	}
}

func TestPauseLastsUntilNewLeaderStatesItsSize(t *testing.T) {
	t.Parallel()
	small := noticeMessage{memory: 50}
	for name, test := range map[string]struct {
		notices []noticeMessage
		age     time.Duration
		paused  bool
	}{
		"recent size":      {[]noticeMessage{small}, 0, false},
		"outdated size":    {[]noticeMessage{small}, 3 * time.Second, true},
		"no size":          {[]noticeMessage{{}}, 0, true},
		"leader is paused": {[]noticeMessage{small, {condition: detector.Condition{Paused: true}, memory: 50}}, 0, true},
	} {
		c := newLimitedFollower(t)
		deliverNotice(c, 2, noticeMessage{memory: 120})
		for _, notice := range test.notices {
			deliverNotice(c, 3, notice)
		}
		for end := c.now + int64(test.age); c.now < end; {
			c.Step(Input{Kind: InputTick, Now: c.now + int64(c.options.HeartbeatInterval)})
		}
		c.Step(raftInput(c, 3, messageInTerm(raftpb.MsgHeartbeat, c.state.Term+1)))
		c.detector.CheckSoon()
		if got := c.Take().State.Paused; got != test.paused {
			t.Errorf("%s: paused is %t, want %t", name, got, test.paused)
		}
	}
}

func TestRefusedSnapshotMakesMemberAnnounceItsRoom(t *testing.T) {
	t.Parallel()
	c := newLimitedFollower(t)
	if got := c.announcedMemory(); got != uint64(c.memory.Size) {
		t.Errorf("the running member announces %d bytes, want %d", got, c.memory.Size)
	}
	deliverNotice(c, 2, noticeMessage{applied: 9, memory: 50})
	c.Step(Input{Kind: InputSnapshotRefused, Snapshot: SnapshotInfo{Size: 120}})
	if paused, announced := c.Take().State.Paused, c.announcedMemory(); !paused || announced != uint64(c.memory.Room) {
		t.Errorf("paused is %t, and the member announces %d bytes; want a pause and %d", paused, announced, c.memory.Room)
	}
}

func TestPausedFollowerGetsOnlyHeartbeats(t *testing.T) {
	t.Parallel()
	c, follower := newLeaderWithOutdatedFollower(t)
	deliverNotice(c, follower, noticeMessage{condition: detector.Condition{Paused: true}})
	for kind, want := range map[raftpb.MessageType]bool{raftpb.MsgApp: false, raftpb.MsgHeartbeat: true} {
		c.send(&raftpb.Message{Type: kind.Enum(), To: new(follower)})
		if got := sends(t, c.Take(), kind, follower); got != want {
			t.Errorf("%v is sent: %t, want %t", kind, got, want)
		}
	}
	if !c.takesNoEntries(follower) {
		t.Error("the leader reads its log for each response of the paused follower")
	}
	if n := len(answerHeartbeatOf(c, follower).Snapshots); n != 0 {
		t.Errorf("the leader sends %d snapshots during the pause, want 0", n)
	}
	deliverNotice(c, follower, noticeMessage{})
	if n := len(answerHeartbeatOf(c, follower).Snapshots); n != 1 {
		t.Errorf("the leader sends %d snapshots after the pause, want 1", n)
	}
}

func TestSnapshotForPausedMemberIsTakenOnlyIfItHelps(t *testing.T) {
	t.Parallel()
	const room = 100
	for name, test := range map[string]struct {
		prepare func(c *Core, paused *noticeMessage)
		want    bool
	}{
		"state fits":           {func(*Core, *noticeMessage) {}, true},
		"state is too large":   {func(c *Core, _ *noticeMessage) { c.memory.Size = room + 1 }, false},
		"member lacks nothing": {func(c *Core, m *noticeMessage) { m.applied = c.state.Applied }, false},
		"leader is paused":     {func(c *Core, _ *noticeMessage) { pause(c) }, false},
		"leader steps down":    {func(c *Core, _ *noticeMessage) { c.stepDown() }, false},
		"transfer runs": {func(c *Core, _ *noticeMessage) {
			c.snapshots.sending = []outgoingSnapshot{{to: c.conf.otherVoter(c.id)}}
		}, false},
		"one was just taken": {func(c *Core, _ *noticeMessage) { c.peer(c.conf.otherVoter(c.id)).memory.requestedAt = c.runTime() }, false},
	} {
		_, leader, _ := newIdleCluster(t, 3)
		c, notice := leader.core, noticeMessage{condition: detector.Condition{Paused: true}, memory: room}
		test.prepare(c, &notice)
		if got := startsSnapshot(deliverNotice(c, c.conf.otherVoter(c.id), notice).Tasks); got != test.want {
			t.Errorf("%s: a snapshot starts: %t, want %t", name, got, test.want)
		}
	}
}

// The leader compacts old revisions early to fit into this size.
func TestLeaderPublishesRoomOfPausedVoter(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 3)
	learner, voter := followers[0].id, followers[1].id
	leader.appendChange(MemberChange{AddLearner, learner})
	s.run(time.Second)
	paused := detector.Condition{Paused: true}
	deliverNotice(leader.core, learner, noticeMessage{condition: paused, memory: 200})
	if got := deliverNotice(leader.core, voter, noticeMessage{condition: paused, memory: 100}).State.PausedRoom; got != 100 {
		t.Errorf("PausedRoom is %d, want 100", got)
	}
}

// newPausedFollowerWithBacklog returns a paused follower of member 2 in term 2. Its log ends at
// entry 5, and the entries 2 and 3 wait to be applied.
func newPausedFollowerWithBacklog(t *testing.T) *Core {
	t.Helper()
	c := newFollowerInTerm2(t, Options{})
	pause(c)
	heartbeat := messageInTerm(raftpb.MsgHeartbeat, 2)
	heartbeat.Commit = new(uint64(3))
	c.Step(raftInput(c, 2, heartbeat))
	if tasks := finishWrites(t, c); len(tasks) != 0 {
		t.Fatalf("the paused member starts the tasks %+v", tasks)
	}
	return c
}

func TestFittingSnapshotIsLoadedInsteadOfBacklog(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ index, term, lastIndex uint64 }{
		"entry is in the log":    {4, 2, 5},
		"entry has another term": {4, 3, 4},
		"log is shorter":         {9, 2, 9},
	} {
		c := newPausedFollowerWithBacklog(t)
		s := SnapshotInfo{Index: test.index, Term: test.term, ConfState: c.conf.state}
		c.Step(asFitting(receivedSnapshot(c, s.Term, s)))
		if tasks := finishWrites(t, c); len(tasks) != 1 || tasks[0].Install != s || c.storage.last != test.lastIndex {
			t.Errorf("%s: tasks %+v and a log up to %d, want only the installation and %d", name, tasks, c.storage.last, test.lastIndex)
		}
	}
}

func TestUnusableSnapshotKeepsBacklog(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(c *Core, s *SnapshotInfo) (senderTerm uint64){
		"too large":       func(c *Core, s *SnapshotInfo) uint64 { s.Memory = 2 * c.memory.Room; return 2 },
		"already applied": func(_ *Core, s *SnapshotInfo) uint64 { s.Index, s.Term = 1, 1; return 2 },
		"other history":   func(_ *Core, s *SnapshotInfo) uint64 { s.Term = 1; return 2 },
		"term not stored": func(*Core, *SnapshotInfo) uint64 { return 3 },
		"refused by raft": func(_ *Core, s *SnapshotInfo) uint64 {
			s.Index, s.ConfState = 9, &raftpb.ConfState{Voters: []uint64{2, 3}}
			return 2
		},
		"member campaigns": func(c *Core, _ *SnapshotInfo) uint64 {
			deliver(t, c, 2, messageInTerm(raftpb.MsgTimeoutNow, 2))
			return 2
		},
	} {
		c := newPausedFollowerWithBacklog(t)
		s := SnapshotInfo{Index: 3, Term: 2, ConfState: c.conf.state}
		term := prepare(c, &s)
		c.Step(asFitting(receivedSnapshot(c, term, s)))
		tasks := finishWrites(t, c)
		c.state.Paused = false
		tasks = append(tasks, finishWrites(t, c)...)
		if len(tasks) != 1 || len(tasks[0].Entries) != 2 {
			t.Errorf("%s: tasks are %+v, want only the entries 2 and 3", name, tasks)
		}
	}
}

// The installation restarts raft, which would forget entries that it has not yet handed to the log.
func TestFittingSnapshotWaitsForUnstoredEntries(t *testing.T) {
	t.Parallel()
	c := newFollowerInTerm2(t, Options{})
	c.Step(raftInput(c, 2, appendMessage(lastEntry(t, c), 2, nil)))
	pause(c)
	c.Step(asFitting(receivedSnapshot(c, 2, SnapshotInfo{Index: 3, Term: 2, ConfState: c.conf.state})))
	finishWrites(t, c)
	finishWrites(t, c)
	if snapshot, end := c.storage.snapshot.Index, c.storage.last; snapshot != 3 || end != 6 {
		t.Errorf("snapshot %d and a log up to %d, want 3 and 6", snapshot, end)
	}
}

// The result of the running task could change the configuration after the snapshot has replaced it.
func TestFittingSnapshotWaitsForRunningTask(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	commitChangeOn(t, c, changeOf(raftpb.ConfChangeAddNode, 4))
	s := SnapshotInfo{Index: 9, Term: 2, ConfState: c.conf.state}
	pause(c)
	c.Step(asFitting(receivedSnapshot(c, s.Term, s)))
	finishWrites(t, c)
	c.Step(Input{Kind: InputApplied, Applied: &Applied{Index: 2, ConfChanged: true}})
	finishWrites(t, c)
	finishWrites(t, c)
	if c.storage.snapshot.Index != s.Index || c.conf.isVoter(4) {
		t.Errorf("snapshot %d and the configuration %v, want %d and %v", c.storage.snapshot.Index, c.conf.state, s.Index, s.ConfState)
	}
}

func TestRefusalOfRaftDoesNotEndPause(t *testing.T) {
	t.Parallel()
	c := newLimitedFollower(t)
	deliverNotice(c, 2, noticeMessage{applied: 9, memory: 120})
	withoutMember := SnapshotInfo{Index: 9, Term: 2, ConfState: &raftpb.ConfState{Voters: []uint64{2, 3}}}
	c.Step(asFitting(receivedSnapshot(c, 2, withoutMember)))
	if !pausesWith(c, c.memory.Memory) {
		t.Error("the member has resumed without a smaller state")
	}
}
