package core

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// This file lets a cluster continue without a member that lacks the memory for the state. Such a
// member pauses: it neither stores nor applies entries of the leader, and reports FaultMemory. It
// counts as failed, even if the others are no majority. It keeps its log and its part in elections,
// because only a leader can end the pause.
//
// When the pause ends, the member continues with its log if the state was never too large for its
// memory. Otherwise, applying the log would build that large state again. The member then skips
// those entries by installing a "fitting snapshot", which the leader takes when the state is small
// enough again.

// Memory describes how much memory the state machine of this member uses and may use. All sizes are
// in bytes.
type Memory struct {
	// Size is the memory that the state machine currently uses. Limit is the memory limit of the
	// process; 0 means none.
	Size, Limit int64
	// Full means that the member lacks the memory to accept more data. Scarce means that its memory
	// is full or nearly full.
	Full, Scarce bool
	// These fields are limits for the size of the state machine, in bytes:
	//
	//   - Room is the soft limit. Above it, the memory counts as nearly full.
	//   - MaxSize is the largest size that is safe for a short time.
	Room, MaxSize int64
}

func (s *State) HasRoomWithout(id uint64) bool {
	if s.withRoom == nil {
		return false
	}
	suffices := func(voters []uint64) bool {
		others := filter(voters, func(voter uint64) bool { return voter != id && slices.Contains(*s.withRoom, voter) })
		return len(others) > len(voters)/2
	}
	outgoing := s.confState.GetVotersOutgoing()
	if len(outgoing) > 0 && !suffices(outgoing) {
		return false
	}
	return suffices(s.confState.GetVoters())
}

// fittingInterval limits how often the leader takes a new snapshot for a follower that is out of
// memory and needs a smaller snapshot. It is the minimum time between two such snapshots, in
// election timeouts.
const fittingInterval = 10

type memoryState struct {
	Memory
	leaderSize int64  // the last known size of the leader's state
	peakSize   int64  // the largest leaderSize since this member has paused and fallen behind
	leader     uint64 // the last one that followLeaderSize has seen
	// fittingIndex is the index of a received snapshot that fits into this member's memory. The
	// member may install this snapshot even while it is paused for lack of memory.
	fittingIndex uint64
}

// peerMemory describes the memory use of another member. The leader uses all fields. A follower
// uses only peerMemory.size.
type peerMemory struct {
	size int64 // see Memory.Size; known only while the member is not paused
	room int64 // see Memory.Room; known only while the member is paused
	// snapshotFrom is the lowest index of a snapshot that the leader may send to this peer while
	// the peer is out of memory. Older snapshots may be too large. It is 0 until a snapshot has
	// been requested for the peer.
	snapshotFrom uint64
	requestedAt  int64 // when the leader last requested such a snapshot, in run time
}

func (c *Core) setMemory(m Memory) {
	if m.Full != c.memory.Full || m.Scarce != c.memory.Scarce {
		c.detector.CheckSoon()
	}
	c.memory.Memory = m
}

// snapshotRefused pauses this member after it has refused a snapshot that is too large for its
// memory. The leader then stops resending that snapshot, and later sends a smaller one.
func (c *Core) snapshotRefused(size int64) {
	leader := c.state.Leader
	leaderAnnouncesSize := leader != raft.None && leader != c.id && c.peer(leader).memory.size != 0
	// The pause ends when the announced size fits, so it needs an announcement.
	if !leaderAnnouncesSize {
		return
	}
	c.memory.peakSize = max(c.memory.peakSize, size)
	c.state.Paused = true
	c.detector.CheckSoon()
}

// snapshotMeasured records how much memory is needed to load the newest snapshot. The measured
// value replaces an estimate, which may have counted compacted data. An estimate that is too high
// could keep a follower with little memory from ever receiving the snapshot.
func (c *Core) snapshotMeasured(s SnapshotInfo) {
	if s.Index == c.storage.snapshot.Index {
		c.storage.snapshot.Memory = s.Memory
	}
}

// room returns the size in bytes of the largest state that this member can install from a snapshot.
// The memory of entries that wait to be applied counts as available, because a snapshot replaces
// these entries.
func (c *Core) room() int64 {
	room := c.memory.Room
	for _, task := range c.tasks.waiting {
		for _, e := range task.Entries {
			room += int64(len(e.GetData()))
		}
	}
	return room
}

// announcedMemory returns the size in bytes that this member reports to its peers in a
// [noticeMessage].
func (c *Core) announcedMemory() uint64 {
	if c.state.Paused {
		// This member is out of memory. Report the size of the largest snapshot that it could load,
		// so that the leader can send one that fits.
		return uint64(max(c.room(), 0))
	}
	return uint64(max(c.memory.Size, 1))
}

func (c *Core) recordMemory(from uint64, m noticeMessage) {
	p := c.peer(from)
	size := int64(min(m.memory, maxNumber))
	if m.condition.Paused {
		// The peer is out of memory, so the size that it reports is the largest snapshot that it
		// could load, not its current usage.
		p.memory.room = size
		return
	}
	p.memory.size = size
	if from == c.state.Leader {
		c.recordLeaderSize()
	}
}

// followLeaderSize records the size of the leader's state machine when the leader has changed. It
// takes the size from the last [noticeMessage] of the new leader, because log entries can arrive
// before that leader's next notice.
//
// This member stops applying entries if the recorded size does not fit into its memory. The sizes
// of other members are ignored: otherwise, a learner with a large state could pause all voters.
func (c *Core) followLeaderSize() {
	leader := c.state.Leader
	if leader == c.memory.leader {
		return
	}
	c.memory.leader = leader
	if leader != raft.None && leader != c.id {
		c.recordLeaderSize()
	}
}

func (c *Core) recordLeaderSize() {
	m := &c.memory
	leader := c.state.Leader
	size := c.peer(leader).memory.size
	notice, isRecent := c.detector.NoticeOf(leader)
	isKnown := size != 0 && isRecent && !notice.Paused
	if !isKnown {
		return
	}
	hasBacklog := c.detector.AppliedBy(leader) > c.state.Applied
	if !c.state.Paused || !hasBacklog {
		m.peakSize = 0
	}
	m.leaderSize = size
	m.peakSize = max(m.peakSize, size)
	if m.Limit > 0 && size > m.Limit {
		c.detector.CheckSoon()
	}
}

// checkRoom publishes which members have room.
func (c *Core) checkRoom() {
	withRoom := filter(c.conf.members, func(id uint64) bool {
		if id == c.id {
			return c.detector.HasRoom(c.memory.Scarce)
		}
		return c.detector.ReportsRoom(id)
	})
	if c.state.withRoom == nil || !slices.Equal(*c.state.withRoom, withRoom) {
		c.state.withRoom = &withRoom
	}
}

// checkPause decides whether this member pauses, that is, stops applying entries for lack of
// memory.
func (c *Core) checkPause() {
	m := &c.memory
	if m.Limit == 0 {
		return
	}
	if c.isLeader() && !c.state.Paused {
		m.leaderSize = m.Size
		m.peakSize = m.Size
	}
	c.state.OthersHaveRoom = c.state.HasRoomWithout(c.id)
	// A member whose memory is full is dispensable if a majority of the voters still has room. It
	// then stops applying entries, so that the cluster can keep accepting puts.
	dispensable := m.Full && c.state.OthersHaveRoom
	outgrown := m.leaderSize > max(m.Limit, m.Size)
	// Stay paused if applying the log would build a state that is too large for this member's
	// memory.
	logTooLarge := c.state.Paused && m.peakSize > max(m.MaxSize, m.Size)
	c.state.Paused = dispensable || outgrown || logTooLarge
	if c.state.Paused && !c.isLeader() { // free the unused cache, whose memory could prolong the pause
		c.storage.emptyCache()
	}
}

// withhold reports whether to drop an outgoing message because its receiver is out of memory. Raft
// resends the data later.
func (c *Core) withhold(m *raftpb.Message) bool {
	to := m.GetTo()
	isSnapshot := m.GetType() == raftpb.MsgSnap
	carriesData := isSnapshot || m.GetType() == raftpb.MsgApp
	if !carriesData || !c.detector.IsPaused(to) {
		return false
	}
	if isSnapshot {
		c.node.ReportSnapshot(to, raft.SnapshotFailure)
	}
	return true
}

// checkPausedPeers lets the leader help members that are paused for lack of memory. It sends each a
// snapshot as soon as one is small enough.
func (c *Core) checkPausedPeers() {
	c.state.PausedRoom = 0
	if !c.isLeader() || c.state.Paused {
		return
	}
	for _, id := range filter(c.conf.members, c.detector.IsPaused) {
		c.sendFittingSnapshot(id)
		if c.conf.isVoter(id) {
			c.state.PausedRoom = max(c.state.PausedRoom, c.peer(id).memory.room)
		}
	}
}

// sendFittingSnapshot helps a follower that has run out of memory to catch up. Once the data has
// shrunk enough for that follower, the leader takes a new snapshot and sends it.
func (c *Core) sendFittingSnapshot(id uint64) {
	p := c.peer(id)
	s := c.storage.snapshot
	sending := slices.ContainsFunc(c.snapshots.sending, func(o outgoingSnapshot) bool { return o.to == id })
	isTaken := p.memory.snapshotFrom != 0 && s.Index >= p.memory.snapshotFrom
	stateFits := c.memory.Size <= p.memory.room
	isBehind := c.detector.AppliedBy(id) < c.state.Applied
	switch {
	case sending || !stateFits || !isBehind:
		p.memory.snapshotFrom = 0
	case isTaken && s.NeededMemory() <= p.memory.room:
		p.memory.snapshotFrom = 0
		// A non-zero Index tells the follower that the snapshot fits into its memory. raft does not
		// use this field in a MsgSnap.
		c.sendSnapshot(&raftpb.Message{
			Type: raftpb.MsgSnap.Enum(), From: new(c.id), To: new(id), Term: new(c.state.Term), Index: new(s.Index), Snapshot: raftSnapshot(s),
		})
	case !c.detector.Within(fittingInterval, p.memory.requestedAt):
		p.memory.snapshotFrom = c.state.Applied
		p.memory.requestedAt = c.runTime()
		c.snapshots.requested = true
	}
}

// isFitting reports whether a MsgSnap comes from sendFittingSnapshot.
func isFitting(m *raftpb.Message) bool { return m.GetIndex() != 0 }

// offerWhilePaused passes a fitting snapshot to raft, and drops any other one. If the snapshot is
// accepted, it replaces the committed entries that wait to be applied.
func (c *Core) offerWhilePaused(m *raftpb.Message) {
	// Install the snapshot only when no work is pending. The installation (skipTo) may restart raft
	// from its storage, and would lose any state that is not stored yet.
	hasPendingWork := len(c.tasks.issued) > 0 || len(c.writes.pending) > 0 || c.node.HasReady()
	if hasPendingWork {
		return
	}
	c.snapshots.offered = nil
	c.observeRaft()
	s := c.snapshots.find(m.GetSnapshot().GetMetadata())
	if !isFitting(m) || s.NeededMemory() > c.room() {
		return
	}
	commit := c.state.Commit
	term, err := c.storage.Term(s.Index)
	inLog := err == nil && term == s.Term
	_ = c.node.Step(m)
	c.observeRaft()
	replacesLog := !inLog && commit < s.Index && c.state.Commit == s.Index
	skipsEntries := inLog && s.Index > max(c.state.Applied, c.storage.snapshot.Index)
	followsStoredTerm := c.state.Role == Follower && c.state.Term == c.writes.hardState.Term
	switch {
	case replacesLog:
		c.dropWaitingTasks()
	case skipsEntries && followsStoredTerm:
		c.skipTo(s)
	}
	isAccepted := replacesLog || c.storage.snapshot.Index == s.Index
	if isAccepted {
		c.memory.fittingIndex = s.Index
		c.memory.leaderSize = 0
		c.memory.peakSize = 0
	}
}

// dropWaitingTasks discards the committed entries that wait to be applied, and reports them to raft
// as applied. Otherwise they would count forever towards raft's limit for the size of unapplied
// entries.
func (c *Core) dropWaitingTasks() {
	for _, task := range c.tasks.waiting {
		c.reportApplied(task.Entries)
	}
	c.tasks.waiting = nil
}

// skipTo jumps ahead to a snapshot whose last entry is already in the local log. It keeps the later
// log entries, because this member has acknowledged them.
func (c *Core) skipTo(s SnapshotInfo) {
	c.tasks.waiting = nil
	c.useSnapshot(s)
	c.writes.hardState.Commit = max(c.state.Commit, s.Index)
	c.storage.conf = s.ConfState
	c.storage.startCommit = c.writes.hardState.Commit
	// Restart the raft node from the updated storage. Passing it the snapshot would not work,
	// because raft ignores a snapshot that its log already covers.
	if err := c.startRaft(); err != nil {
		panic(fmt.Sprintf("replica: start raft at snapshot %d: %v", s.Index, err))
	}
	c.startWrite(pendingWrite{started: c.now, truncates: true},
		raftlog.Batch{State: c.writes.hardState, Snapshot: raftlog.Position{Index: s.Index, Term: s.Term}})
}

// mustWaitForMemory reports whether the state machine task t must wait for free memory. While this
// member is paused for lack of memory, all tasks wait. The only exception is installing a snapshot
// that fits into memory.
func (c *Core) mustWaitForMemory(t Task) bool {
	installsFittingSnapshot := t.Install.Index != 0 && t.Install.Index == c.memory.fittingIndex
	return c.state.Paused && !installsFittingSnapshot
}
