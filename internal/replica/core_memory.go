package replica

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
)

// This file lets a cluster continue without a member that has no memory for its state.
//
// Such a member pauses: it applies no entries, and reports FaultMemory. Raft keeps only a few committed entries in memory.
// The leader sends a paused member nothing, so that its disk does not fill. Only if no majority commits without it, the
// member stores the log again, still without applying it.
//
// A paused member continues with the log if the state was never too large for its memory. Otherwise, applying the log would
// build that large state again. The member then skips those entries with a "fitting snapshot", which the leader takes when
// the state fits again.

// Memory is a measurement of the memory of this member. Sizes are in bytes, and refer to the state machine.
type Memory struct {
	// Size is the current size. Limit is the memory limit of the process; 0 means none.
	Size, Limit int64
	// Full means that the member accepts no more data. Scarce means that it is full, or nearly so.
	Full, Scarce bool
	// Room is the largest size at which the memory is not scarce. MaxSize is the largest size that is safe for a short time.
	Room, MaxSize int64
}

func (s *State) hasRoomWithout(id uint64) bool {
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

// fittingInterval is the number of election timeouts between two snapshots for the same paused member.
const fittingInterval = 10

type memoryState struct {
	Memory
	leaderSize int64  // the last known size of the leader's state
	peakSize   int64  // the largest such size since this member has paused and fallen behind
	leader     uint64 // the last one that followLeaderSize has seen
	// fittingIndex is the index of the snapshot that this member may install although it is paused.
	fittingIndex uint64
}

// peerMemory describes the memory of another member. Followers use only size.
type peerMemory struct {
	size int64 // see Memory.Size; known only while the member is not paused
	room int64 // see Memory.Room; known only while the member is paused
	// snapshotFrom is the lowest index of a snapshot that fits into room, or 0 if none is being taken.
	snapshotFrom uint64
	requestedAt  int64 // when the leader last requested such a snapshot, in run time
}

func (c *Core) setMemory(m Memory) {
	if m.Full != c.memory.Full || m.Scarce != c.memory.Scarce {
		c.detector.checkSoon()
	}
	c.memory.Memory = m
}

// snapshotRefused pauses this member. The leader would otherwise repeat the same snapshot, even if its state has shrunk.
// This member does not pause under an older leader, which announces no size and would never send a fitting snapshot.
func (c *Core) snapshotRefused(size int64) {
	leader := c.state.Leader
	if leader == raft.None || leader == c.id || c.peer(leader).memory.size == 0 {
		return
	}
	c.memory.peakSize = max(c.memory.peakSize, size)
	c.state.Paused = true
	c.detector.checkSoon()
}

// snapshotMeasured corrects the memory of the newest snapshot, which may have included compacted data that was not yet freed.
// In an idle cluster, a paused member would otherwise wait forever for a smaller snapshot.
func (c *Core) snapshotMeasured(s SnapshotInfo) {
	if s.Index == c.storage.snapshot.Index {
		c.storage.snapshot.Memory = s.Memory
	}
}

// room returns the largest state that this member can install. It includes the entries that wait to be applied, because a
// snapshot replaces them.
func (c *Core) room() int64 {
	room := c.memory.Room
	for _, task := range c.tasks.waiting {
		for _, e := range task.Entries {
			room += int64(len(e.GetData()))
		}
	}
	return room
}

// announcedMemory returns the size for the notice of this member.
func (c *Core) announcedMemory() uint64 {
	if c.state.Paused {
		return uint64(max(c.room(), 0))
	}
	return uint64(max(c.memory.Size, 1))
}

// recordMemory processes the size in a notice. Older programs send 0.
func (c *Core) recordMemory(from uint64, m noticeMessage) {
	p := c.peer(from)
	size := int64(min(m.memory, maxNumber))
	if m.condition.paused {
		p.memory.room = size
		return
	}
	p.memory.size = size
	if from == c.state.Leader {
		c.recordLeaderSize()
	}
}

// followLeaderSize takes the size from the last notice of a new leader, because its entries can arrive before its next
// notice. The sizes of other members must not pause this member. A paused member does not campaign, so a large learner could
// prevent every election.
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
	notice, isRecent := c.detector.noticeOf(leader)
	isKnown := size != 0 && isRecent && !notice.paused
	if !isKnown {
		return
	}
	hasBacklog := c.detector.appliedBy(leader) > c.state.Applied
	if !c.state.Paused || !hasBacklog {
		m.peakSize = 0
	}
	m.leaderSize = size
	m.peakSize = max(m.peakSize, size)
	if m.Limit > 0 && size > m.Limit {
		c.detector.checkSoon()
	}
}

// isMajority reports whether the selected voters are a majority, in both halves of a joint configuration.
func (c *Core) isMajority(selected func(id uint64) bool) bool {
	votes := map[uint64]bool{}
	for _, id := range c.conf.members {
		votes[id] = selected(id)
	}
	return len(votes) > 0 && c.conf.voters.VoteResult(votes) == quorum.VoteWon
}

// checkRoom publishes which members have room.
func (c *Core) checkRoom() {
	withRoom := filter(c.conf.members, func(id uint64) bool {
		if id == c.id {
			return c.detector.hasRoom(c.memory.Scarce)
		}
		r := c.detector.reportOf(id)
		return r != nil && r.room
	})
	if c.state.withRoom == nil || !slices.Equal(*c.state.withRoom, withRoom) {
		c.state.withRoom = &withRoom
	}
}

// checkPause decides whether this member applies entries. It pauses in three cases:
//
//   - It is full, and a majority has room without it. Otherwise it would make all members reject puts.
//   - The state of the leader exceeds its memory limit.
//   - It is already paused, and applying the log would build a state that is too large.
func (c *Core) checkPause() {
	m := &c.memory
	if m.Limit == 0 {
		return
	}
	if c.isLeader() && !c.state.Paused {
		m.leaderSize = m.Size
		m.peakSize = m.Size
	}
	c.state.OthersHaveRoom = c.isMajority(func(id uint64) bool { return id != c.id && slices.Contains(*c.state.withRoom, id) })
	dispensable := m.Full && c.state.OthersHaveRoom
	outgrown := m.leaderSize > max(m.Limit, m.Size)
	logTooLarge := c.state.Paused && m.peakSize > max(m.MaxSize, m.Size)
	c.state.Paused = dispensable || outgrown || logTooLarge
	if c.state.Paused && !c.isLeader() { // nothing reads the cache, and its memory could prevent the return
		c.storage.emptyCache()
	}
}

// commitsWithoutPaused reports whether this leader needs no paused follower. A new leader assumes so until it knows better.
func (c *Core) commitsWithoutPaused() bool {
	isNewLeader := c.detector.isNewLeader()
	storesWithoutPause := func(id uint64) bool { return !c.detector.isPaused(id) && c.detector.storesInTime(id) }
	return isNewLeader || c.isMajority(storesWithoutPause)
}

// withhold drops entries and snapshots for a paused member, and reports whether it has dropped m. Raft repeats them later.
func (c *Core) withhold(m *raftpb.Message) bool {
	to := m.GetTo()
	isSnapshot := m.GetType() == raftpb.MsgSnap
	carriesData := isSnapshot || m.GetType() == raftpb.MsgApp
	if !carriesData || !c.detector.isPaused(to) {
		return false
	}
	if c.conf.isVoter(to) && !c.commitsWithoutPaused() {
		return false
	}
	if isSnapshot {
		c.node.ReportSnapshot(to, raft.SnapshotFailure)
	}
	return true
}

// checkPausedPeers publishes the needs of the paused members, and helps them to return.
func (c *Core) checkPausedPeers() {
	c.state.NeededPaused = raft.None
	c.state.PausedRoom = 0
	if !c.isLeader() || c.state.Paused {
		return
	}
	for _, id := range filter(c.conf.members, c.detector.isPaused) {
		c.sendFittingSnapshot(id)
		if !c.conf.isVoter(id) {
			continue
		}
		c.state.PausedRoom = max(c.state.PausedRoom, c.peer(id).memory.room)
		if !c.commitsWithoutPaused() {
			c.state.NeededPaused = id
		}
	}
}

// sendFittingSnapshot takes a new snapshot when the state fits into the memory of a paused member, and sends it. An older
// snapshot could be larger. The field Index, which raft leaves unused in a snapshot message, marks it as fitting.
func (c *Core) sendFittingSnapshot(id uint64) {
	p := c.peer(id)
	s := c.storage.snapshot
	sending := slices.ContainsFunc(c.snapshots.sending, func(o outgoingSnapshot) bool { return o.to == id })
	isTaken := p.memory.snapshotFrom != 0 && s.Index >= p.memory.snapshotFrom
	stateFits := c.memory.Size <= p.memory.room
	isBehind := c.detector.appliedBy(id) < c.state.Applied
	switch {
	case sending || !stateFits || !isBehind:
		p.memory.snapshotFrom = 0
	case isTaken && s.neededMemory() <= p.memory.room:
		p.memory.snapshotFrom = 0
		c.sendSnapshot(&raftpb.Message{
			Type: raftpb.MsgSnap.Enum(), From: new(c.id), To: new(id), Term: new(c.state.Term), Index: new(s.Index), Snapshot: raftSnapshot(s),
		})
	case !c.detector.within(fittingInterval, p.memory.requestedAt):
		p.memory.snapshotFrom = c.state.Applied
		p.memory.requestedAt = c.runTime()
		c.snapshots.requested = true
	}
}

// offerWhilePaused is offerSnapshot for a paused member. The snapshot replaces the tasks that wait.
func (c *Core) offerWhilePaused(m *raftpb.Message) {
	// skipTo starts raft again, so the storage must contain the whole state of raft.
	if len(c.tasks.issued) > 0 || len(c.writes.pending) > 0 || c.node.HasReady() {
		return
	}
	c.snapshots.offered = nil
	c.observeRaft()
	s := c.snapshots.find(m.GetSnapshot().GetMetadata())
	commit := c.state.Commit
	term, err := c.storage.Term(s.Index)
	inLog := err == nil && term == s.Term
	_ = c.node.Step(m)
	c.observeRaft()
	isMarked := m.GetIndex() == s.Index // see sendFittingSnapshot
	fits := isMarked && s.neededMemory() <= c.room()
	replacesLog := !inLog && commit < s.Index && c.state.Commit == s.Index
	skipsEntries := inLog && s.Index > max(c.state.Applied, c.storage.snapshot.Index)
	followsStoredTerm := c.state.Role == Follower && c.state.Term == c.writes.hardState.Term
	switch {
	case replacesLog:
		c.dropWaitingTasks()
	case fits && skipsEntries && followsStoredTerm:
		c.skipTo(s)
	}
	isAccepted := replacesLog || c.storage.snapshot.Index == s.Index
	if fits && isAccepted {
		c.memory.fittingIndex = s.Index
		c.memory.leaderSize = 0
		c.memory.peakSize = 0
	}
}

// dropWaitingTasks tells raft that the waiting entries are done. Otherwise they would count towards its limit forever.
func (c *Core) dropWaitingTasks() {
	for _, task := range c.tasks.waiting {
		c.reportApplied(task.Entries)
	}
	c.tasks.waiting = nil
}

// skipTo continues with a snapshot whose last entry is in the log. Raft would ignore such a snapshot, and the later entries
// must remain, because this member has acknowledged them. Raft therefore starts again, as after a restart of the process.
func (c *Core) skipTo(s SnapshotInfo) {
	c.tasks.waiting = nil
	c.useSnapshot(s)
	c.writes.hardState.Commit = max(c.state.Commit, s.Index)
	c.storage.conf = s.ConfState
	c.storage.startCommit = c.writes.hardState.Commit
	if err := c.startRaft(); err != nil {
		panic(fmt.Sprintf("replica: start raft at snapshot %d: %v", s.Index, err))
	}
	c.startWrite(pendingWrite{started: c.now, truncates: true},
		Batch{State: c.writes.hardState, Snapshot: LogPosition{Index: s.Index, Term: s.Term}})
}

// mustWaitForMemory reports whether a task must wait for the end of the pause.
func (c *Core) mustWaitForMemory(t Task) bool {
	installsFittingSnapshot := t.Install.Index != 0 && t.Install.Index == c.memory.fittingIndex
	return c.state.Paused && !installsFittingSnapshot
}
