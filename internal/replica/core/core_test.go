package core

import (
	"fmt"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/replica/detector"
	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

// deliver steps a message of member from into c, and reports the resulting writes as
// durable. It returns the tasks.
func deliver(t *testing.T, c *Core, from uint64, m *raftpb.Message) []Task {
	t.Helper()
	m.From, m.To = new(from), new(c.id)
	c.Step(Input{Kind: InputMessage, Peer: from, Payload: encodeRaft(raftHeader{kind: wireRaft}, m)})
	return finishWrites(t, c)
}

// finishWrites reports writes as durable until there are none. It returns the tasks.
func finishWrites(t *testing.T, c *Core) (tasks []Task) {
	t.Helper()
	for {
		o := c.Take()
		for _, r := range o.Rejected {
			t.Fatalf("a message of member %d was rejected: %v", r.From, r.Err)
		}
		tasks = append(tasks, o.Tasks...)
		if len(o.Writes) == 0 {
			return tasks
		}
		c.Step(Input{Kind: InputWritten, Seq: o.Writes[len(o.Writes)-1].Seq})
	}
}

// sends reports whether o contains a message of raft with the given type and receiver.
func sends(t *testing.T, o Output, kind raftpb.MessageType, to uint64) bool {
	t.Helper()
	for _, message := range o.Messages {
		e, err := parseEnvelope(message.Payload)
		if err != nil {
			t.Fatal(err)
		}
		if message.To != to || e.kind != wireKindOf(kind) {
			continue
		}
		m := &raftpb.Message{}
		if err := proto.Unmarshal(e.variable, m); err != nil {
			t.Fatal(err)
		}
		if m.GetType() == kind {
			return true
		}
	}
	return false
}

// appendMessage returns a MsgApp with entries after the entry prev.
func appendMessage(prev raftlog.Position, term uint64, data ...[]byte) *raftpb.Message {
	m := &raftpb.Message{Type: raftpb.MsgApp.Enum(), Term: new(term), Index: new(prev.Index), LogTerm: new(prev.Term), Commit: new(prev.Index)}
	for i, d := range data {
		m.Entries = append(m.Entries, &raftpb.Entry{Index: new(prev.Index + 1 + uint64(i)), Term: new(term), Type: raftpb.EntryNormal.Enum(), Data: d})
	}
	return m
}

// lastEntry returns the position of the last entry in the log of c.
func lastEntry(t *testing.T, c *Core) raftlog.Position {
	t.Helper()
	term, err := c.storage.Term(c.writes.lastIndex)
	if err != nil {
		t.Fatal(err)
	}
	return raftlog.Position{Index: c.writes.lastIndex, Term: term}
}

// newFollower returns the core of a member that has just started.
func newFollower(t *testing.T, options Options) *Core {
	t.Helper()
	c := newSimulation(t, 1, 3, options).members[0].core
	finishWrites(t, c)
	return c
}

// The installed snapshot might contain the group, so that the group fails. It does not
// contain it: the group is applied later.
func TestAbandonedGroupIsApplied(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	c.queue.groups, c.queue.sent, c.queue.lastSeq = []*Group{{Seq: 1, sentTerm: 2}}, 1, 1
	c.abandonRequests()
	want := Response{Kind: ResponseGroup, ID: 1, Err: ErrLeaderChanged}
	if r := c.Take().Responses; len(r) != 1 || r[0] != want {
		t.Errorf("responses are %+v, want %+v", r, want)
	}
	c.removeAppliedGroups([]uint64{1})
	c.enqueueGroup(&Group{Seq: 2, Count: 1, Data: []byte{0}})
	if n := len(c.queue.groups); n != 1 {
		t.Errorf("%d groups are waiting, want 1", n)
	}
	if c.queue.sent != 0 {
		t.Errorf("%d groups were sent, want 0", c.queue.sent)
	}
}

// A follower forwards a group, which is lost, and abandons it. The leader must not wait
// for it: later groups are applied.
func TestLeaderSkipsAbandonedGroup(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 3, Options{})
	s.run(3 * time.Second)
	f := s.find(Follower)
	term := f.core.state.Term
	step := func(seq uint64) Output {
		g := &Group{Seq: seq}
		f.waiting[seq] = fmt.Sprint("group ", seq)
		g.Add([]byte(f.waiting[seq]))
		f.core.Step(Input{Kind: InputPropose, Now: s.now, Group: g})
		return f.core.Take()
	}
	o := step(1)
	if f.core.queue.sent != 1 {
		t.Fatalf("%d groups were forwarded, want 1", f.core.queue.sent)
	}
	o.Messages = nil
	f.handle(o)
	f.core.abandonRequests()
	f.handle(f.core.Take())
	f.handle(step(2))
	f.handle(step(3))
	s.run(3 * time.Second)
	if len(f.waiting) != 0 {
		t.Errorf("groups without a result: %v", f.waiting)
	}
	if f.core.state.Term != term {
		t.Errorf("term is %d, want %d", f.core.state.Term, term)
	}
}

// Responses to messages that an earlier process of this member has sent in the same
// term are valid.
func TestLateResponsesAreAccepted(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	for kind, m := range map[wireKind]*raftpb.Message{
		wireHeartbeatResp: {Type: raftpb.MsgHeartbeatResp.Enum(), Context: []byte{61, 0, 0, 0, 0, 0, 0, 0}},
		wireRaft:          {Type: raftpb.MsgAppResp.Enum(), Index: new(uint64(992))},
	} {
		m.From, m.To, m.Term = new(uint64(2)), new(uint64(1)), new(c.state.Term)
		c.Step(Input{Kind: InputMessage, Peer: 2, Payload: encodeRaft(raftHeader{kind: kind}, m)})
		for _, r := range c.Take().Rejected {
			t.Errorf("%v was rejected: %v", m.GetType(), r.Err)
		}
	}
}

// A snapshot arrives while a member enters a joint configuration. The member must apply
// the changes before it installs the snapshot.
func TestSnapshotWaitsForConfChanges(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	last, term := lastEntry(t, c), c.state.Term+1
	enterJoint, err := proto.Marshal(&raftpb.ConfChangeV2{Context: appendChange(nil, encodedChange{time: 1}), Changes: []*raftpb.ConfChangeSingle{
		{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(uint64(4))}, {Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(3))},
	}})
	if err != nil {
		t.Fatal(err)
	}
	m := appendMessage(last, term, enterJoint, nil) // an empty change leaves the joint configuration
	m.Commit = new(last.Index + 2)
	for _, e := range m.Entries {
		e.Type = raftpb.EntryConfChangeV2.Enum()
	}
	tasks := deliver(t, c, 2, m)
	if n := len(tasks); n == 0 || !tasks[n-1].endsWithChange() {
		t.Fatalf("tasks are %+v, want a configuration change at the end", tasks)
	}
	snapshot := SnapshotInfo{Index: last.Index + 9, Term: term, Time: 9, Size: 1, ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 4}}}
	c.Step(receivedSnapshot(c, term, snapshot))
	changes := 0
	for len(tasks) > 0 {
		task := tasks[0]
		done := Applied{Index: task.Install.Index}
		if n := len(task.Entries); n > 0 {
			done.Index = task.Entries[n-1].GetIndex()
			done.ConfChanged = task.endsWithChange()
			if done.ConfChanged {
				changes++
			}
		}
		if task.RejectChange {
			t.Errorf("the core rejects the configuration change %+v", task)
		}
		c.Step(Input{Kind: InputApplied, Applied: &done})
		tasks = append(tasks[1:], finishWrites(t, c)...)
	}
	if changes != 2 {
		t.Errorf("%d configuration changes were applied, want 2", changes)
	}
	if c.state.Applied != snapshot.Index {
		t.Errorf("applied index is %d, want %d", c.state.Applied, snapshot.Index)
	}
	if !proto.Equal(c.conf.state, snapshot.ConfState) {
		t.Errorf("configuration is %v, want %v", c.conf.state, snapshot.ConfState)
	}
}

// receivedSnapshot returns the input for a snapshot that member 2 has sent to c.
func receivedSnapshot(c *Core, term uint64, s SnapshotInfo) Input {
	m := &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: new(uint64(2)), To: new(c.id), Term: new(term), Snapshot: raftSnapshot(s)}
	return Input{Kind: InputSnapshotReceived, Peer: 2, Payload: encodeRaft(raftHeader{kind: wireRaft}, m), Snapshot: s}
}

// twoSnapshots returns a follower and two inputs: a snapshot that it has created, and a
// newer one that the leader has sent.
func twoSnapshots(t *testing.T) (c *Core, created, received Input) {
	t.Helper()
	c = newFollower(t, Options{CacheBytes: 1})
	last, term := lastEntry(t, c), c.state.Term+1
	deliver(t, c, 2, appendMessage(last, term, []byte{0}, []byte{0}))
	s := SnapshotInfo{Index: last.Index + 1, Term: term, Size: 1, ConfState: c.conf.state}
	created = Input{Kind: InputSnapshotCreated, Snapshot: s, Index: s.Index}
	s.Index += 8
	return c, created, receivedSnapshot(c, term, s)
}

// The created snapshot is reported while the log is being replaced by the received one.
func TestOlderSnapshotIsIgnored(t *testing.T) {
	t.Parallel()
	c, created, received := twoSnapshots(t)
	c.Step(received)
	writes := c.Take().Writes
	if len(writes) != 1 || !writes[0].Batch.Reset {
		t.Fatalf("writes are %+v, want one that resets the log", writes)
	}
	c.Step(created)
	if more := c.Take().Writes; len(more) != 0 {
		t.Errorf("the older snapshot %d was written to the log: %+v", created.Snapshot.Index, more)
	}
	c.Step(Input{Kind: InputWritten, Seq: writes[0].Seq})
	finishWrites(t, c)
	if got := c.storage.snapshot.Index; got != received.Snapshot.Index {
		t.Errorf("the newest snapshot is %d, want %d", got, received.Snapshot.Index)
	}
}

// The created snapshot is durable in the log while the log is being replaced by the
// received one.
func TestReplacedLogIsNotTruncated(t *testing.T) {
	t.Parallel()
	c, created, received := twoSnapshots(t)
	c.Step(created)
	seq := c.Take().Writes[0].Seq
	c.Step(received)
	if w := c.Take().Writes[0]; !w.Batch.Reset {
		t.Fatalf("write is %+v, want one that resets the log", w)
	}
	c.storage.log = nil // the core must not read it
	c.Step(Input{Kind: InputWritten, Seq: seq})
	if first := c.Take().TruncateBefore; first != 0 {
		t.Errorf("the core truncates the log before entry %d, but the log will start after entry %d", first, received.Snapshot.Index)
	}
}

// FreeDiskSpace can remove the older snapshots before the core receives the report of the newest
// one.
func TestLogIsNotTruncatedBeforeSnapshotIsReported(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	reported, term := c.storage.snapshot.Index, c.state.Term+1
	last := lastEntry(t, c)
	deliver(t, c, 2, appendMessage(last, term, []byte{0}, []byte{0}))
	s := SnapshotInfo{Index: last.Index + 1, Term: term, Size: 1, ConfState: c.conf.state}
	created := Input{Kind: InputSnapshotCreated, Snapshot: s, Index: s.Index}
	c.Step(Input{Kind: InputSnapshotsRemoved, Index: created.Snapshot.Index})
	if first := c.Take().TruncateBefore; first > reported+1 {
		t.Errorf("the core truncates the log before entry %d, but its newest snapshot is %d", first, reported)
	}
	c.Step(created)
	w := c.Take().Writes[0]
	c.Step(Input{Kind: InputWritten, Seq: w.Seq})
	if first := c.Take().TruncateBefore; first != created.Snapshot.Index+1 {
		t.Errorf("the core truncates the log before entry %d, want %d", first, created.Snapshot.Index+1)
	}
}

// After a pause of its process, a leader does not know whether the followers are
// running. They are neither silent nor caught up.
func TestPeersAfterPause(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 3, Options{})
	s.run(3 * time.Second)
	c := s.find(Leader).core
	for _, pause := range []time.Duration{0, 10 * time.Minute} {
		c.Step(Input{Kind: InputTick, Now: s.now + int64(pause)})
		for _, p := range c.Peers().List {
			caughtUp := pause == 0
			if p.CaughtUp != caughtUp {
				t.Errorf("after a pause of %v: CaughtUp of member %d is %v, want %v", pause, p.ID, p.CaughtUp, caughtUp)
			}
			if ready := c.learnerReady(p.ID); ready != caughtUp {
				t.Errorf("after a pause of %v: learnerReady(%d) is %v, want %v", pause, p.ID, ready, caughtUp)
			}
			if p.SilentFor > c.options.ElectionTimeout {
				t.Errorf("after a pause of %v: SilentFor of member %d is %v, want at most %v", pause, p.ID, p.SilentFor, c.options.ElectionTimeout)
			}
		}
	}
}

// The log contained an entry with a much later cluster time, which the next leader has
// replaced. When this member becomes leader, it must not continue from that time.
func TestClusterTimeOfReplacedEntry(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	last, term := lastEntry(t, c), c.state.Term+1
	entryAt := func(ms int64) []byte { return appendPayloadHeader(nil, ms, 0) }
	deliver(t, c, 2, appendMessage(last, term, entryAt(1000), entryAt(1_000_000)))
	deliver(t, c, 3, appendMessage(raftlog.Position{Index: last.Index + 1, Term: term}, term+1, entryAt(1010), nil))
	deliver(t, c, 3, &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), Term: new(term + 1)})
	deliver(t, c, 3, &raftpb.Message{Type: raftpb.MsgVoteResp.Enum(), Term: new(term + 2)})
	if c.state.Role != Leader || c.state.Term != term+2 {
		t.Fatalf("the member is %v in term %d, want leader in term %d", c.state.Role, c.state.Term, term+2)
	}
	if got := c.state.ClusterTime(c.now); got != 1010 {
		t.Errorf("cluster time is %d, want 1010", got)
	}
	if got, err := c.lastLogTime(); err != nil || got != 1010 {
		t.Errorf("last cluster time in the log is %d, %v, want 1010", got, err)
	}
}

// An idle cluster of one member needs no ticks. In an idle cluster of three members, the leader
// needs one tick per heartbeat, and a follower needs ticks only while heartbeats are late.
func TestIdleClusterNeedsFewTicks(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ members, maxLeader, maxFollower int }{{1, 0, 0}, {3, 100, 10}} {
		s := newSimulation(t, 1, c.members, Options{})
		s.run(10 * time.Second)
		for _, m := range s.members {
			m.ticks = 0
		}
		s.run(10 * time.Second)
		for _, m := range s.members {
			most := c.maxFollower
			if m.core.isLeader() {
				most = c.maxLeader
			}
			if m.ticks > most {
				t.Errorf("member %d of %d (%v) needed %d ticks in 10 s, want at most %d", m.id, c.members, m.core.state.Role, m.ticks, most)
			}
		}
	}
}

func TestIdleMemberEmptiesCache(t *testing.T) {
	t.Parallel()
	for _, members := range []int{1, 3} {
		s := newSimulation(t, 1, members, Options{})
		s.run(5 * time.Second)
		leader := s.find(Leader)
		for i := range 4 {
			leader.propose(fmt.Sprintf("%d%*s", i, minIdleCache/2, ""))
			s.run(idleCacheTime / 2)
		}
		if got := leader.core.storage.bytes; got < 2*minIdleCache {
			t.Errorf("%d members: the cache has %d bytes during the writes, want at least %d", members, got, 2*minIdleCache)
		}
		s.run(idleCacheTime)
		for _, m := range s.members {
			if got := m.core.storage.bytes; got >= minIdleCache {
				t.Errorf("idle member %d of %d has %d bytes in its cache, want only the last entry", m.id, members, got)
			}
		}
	}
}

// A follower gives up on a lost group that is too old. The young group behind it is sent again.
func TestYoungGroupOutlivesOldGroup(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 3, Options{})
	s.run(3 * time.Second)
	c := s.find(Follower).core
	for seq := uint64(1); seq <= 2; seq++ {
		g := &Group{Seq: seq}
		g.Add([]byte("command"))
		c.Step(Input{Kind: InputPropose, Now: s.now, Group: g})
		c.Take()
	}
	c.queue.groups[0].CreatedAt -= int64(MaxGroupAge)
	c.receiveForwardStatus(c.state.Leader, forwardStatusMessage{term: c.state.Term, incarnation: c.incarnation, nextStream: 1})
	out := c.Take()
	want := Response{Kind: ResponseGroup, ID: 1, Err: ErrLeaderChanged}
	if len(out.Responses) != 1 || out.Responses[0] != want {
		t.Errorf("responses are %+v, want only %+v", out.Responses, want)
	}
	if len(out.Messages) != 2 {
		t.Errorf("%d messages were sent, want the cancellation and the young group", len(out.Messages))
	}
}

func TestMemberCannotStartWithReservedID(t *testing.T) {
	t.Parallel()
	for _, id := range []uint64{raft.None, raft.LocalAppendThread, raft.LocalApplyThread} {
		if _, err := New(Config{ID: id, Log: fakereplica.NewLog()}); err == nil {
			t.Errorf("a member has started with the ID %x", id)
		}
	}
}

// Until then, its commit index can be below an acknowledged write.
func TestLeaderServesNoReadsBeforeItsFirstCommit(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{ReadLease: true})
	s.stopStoring(s.played...)
	s.leadNextTerm()
	s.hearRaft(s.played[0].id, readAttemptMessage(raftpb.MsgReadIndex, 1, 1))
	s.run(time.Second)
	if sends(t, s.output, raftpb.MsgReadIndexResp, s.played[0].id) {
		t.Error("the leader has answered the read of a follower")
	}
	if state := s.state; state.TermCommitted || state.LeaseUntil != 0 || state.LeaderSince != 0 {
		t.Errorf("the state before the first commit is %+v", state)
	}
	s.played[0].storesUpTo = noIndex
	s.run(s.options.HeartbeatInterval)
	committedAt := s.now
	s.run(time.Second)
	if state := s.state; !state.TermCommitted || state.LeaseUntil <= s.now || state.LeaderSince != committedAt || state.OnlyVoter {
		t.Errorf("the state after the first commit at %d is %+v", committedAt, state)
	}
}

func TestOnlyVoterServesNoReadsBeforeItsFirstCommit(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 1, Options{})
	c := s.members[0].core
	s.runUntil("the member leads", c.isLeader)
	c.Step(Input{Kind: InputRead, ID: 1, Count: 1})
	o := c.Take()
	if o.State.Commit >= c.termStart {
		t.Fatal("the first entry is already committed")
	}
	if o.State.OnlyVoter || len(o.Responses) > 0 {
		t.Errorf("OnlyVoter is %t, and the responses are %+v; want false and none", o.State.OnlyVoter, o.Responses)
	}
	s.runUntil("the member serves reads", func() bool { return c.state.OnlyVoter && len(c.reads.pending) == 0 })
}

func TestVoteRequestsWaitForTheDisk(t *testing.T) {
	t.Parallel()
	s, leader, third := newSoloFollower(t)
	s.syncTime = s.options.HeartbeatInterval
	s.hearRaft(leader, &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), Term: new(s.state.Term)})
	if sends(t, s.output, raftpb.MsgVote, third) {
		t.Error("the candidate requests a vote before its term is durable")
	}
	s.run(s.syncTime)
	if !sends(t, s.output, raftpb.MsgVote, third) {
		t.Error("the candidate requests no vote")
	}
}

// A committed removal would keep the commit index on the disk below its entry.
func TestReplacedRemovalHasNoEffect(t *testing.T) {
	t.Parallel()
	s, leader, third := newSoloFollower(t)
	last, term := lastEntry(t, s.Core), s.state.Term
	s.hearRaft(leader, s.changeAppend(changeOf(raftpb.ConfChangeRemoveNode, s.id)))
	replacement := appendMessage(last, term+1, nil)
	replacement.Commit = new(last.Index + 1)
	s.hearRaft(third, replacement)
	s.run(500 * time.Millisecond)
	if stored := s.member.log.State().Commit; s.isRemoved() || stored != last.Index+1 {
		t.Errorf("the member is removed: %t, and has stored the commit index %d, want %d", s.isRemoved(), stored, last.Index+1)
	}
}

// changeAppend returns a MsgApp of the current term that appends a change to the log of s.
func (s *solo) changeAppend(change *raftpb.ConfChangeV2) *raftpb.Message {
	s.t.Helper()
	change.Context = appendChange(nil, encodedChange{time: 50_000})
	data, err := proto.Marshal(change)
	if err != nil {
		s.t.Fatal(err)
	}
	m := appendMessage(lastEntry(s.t, s.Core), s.state.Term, data)
	m.Entries[0].Type = raftpb.EntryConfChangeV2.Enum()
	return m
}

func TestMemberStopsIfTermOrCommitIndexFalls(t *testing.T) {
	t.Parallel()
	for name, raise := range map[string]func(*State){
		"term":         func(s *State) { s.Term++ },
		"commit index": func(s *State) { s.Commit++ },
	} {
		t.Run(name, func(t *testing.T) {
			c := newFollower(t, Options{})
			raise(&c.state)
			defer func() {
				if recover() == nil {
					t.Error("the core continues")
				}
			}()
			c.Take()
		})
	}
}

func TestCallsFailOnlyAfterLongTimeWithoutLeader(t *testing.T) {
	t.Parallel()
	s, leader, third := newSoloFollower(t)
	last, term := lastEntry(t, s.Core), s.state.Term
	s.run(s.options.NoLeaderTimeout, func() { s.hearRaft(leader, appendMessage(last, term)) })
	s.input(Input{Kind: InputPeerDown, Peer: leader})
	s.input(Input{Kind: InputRead, ID: 1, Count: 1})
	s.run(2 * time.Second)
	term++ // a term without a leader does not restart the timeout
	s.hearRaft(third, &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: new(term)})
	s.run(s.options.NoLeaderTimeout - 3*time.Second)
	s.requireResponses("before the timeout")
	s.run(time.Second)
	s.requireResponses("after the timeout", Response{Kind: ResponseRead, ID: 1, Err: ErrNoLeader})

	s.hearRaft(third, &raftpb.Message{Type: raftpb.MsgVote.Enum(), Term: new(term + 1), Index: &last.Index, LogTerm: &last.Term})
	s.hearRaft(third, appendMessage(last, term+1))
	s.input(Input{Kind: InputRead, ID: 2, Count: 1})
	s.requireResponses("with a new leader")
}

func TestLeaderSendsNoEntriesToPausedPeer(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	s.played[0].condition = detector.Condition{Fault: detector.FaultMemory, Paused: true}
	s.run(s.options.HeartbeatInterval)
	s.output = Output{}
	s.appendEmptyEntry()
	for _, p := range s.played {
		if got := sends(t, s.output, raftpb.MsgApp, p.id); got == p.condition.Paused {
			t.Errorf("member %d is paused: %t, and gets the entry: %t", p.id, p.condition.Paused, got)
		}
	}
}
