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
// A paused member continues with the log if the state has never outgrown its memory. Otherwise that would pass through the
// largest state, so the member skips those entries with a snapshot that the leader takes when the state fits again.

// Memory is a measurement of the memory of this member. Sizes are in bytes, and refer to the state machine.
type Memory struct {
	// Size is the current size. Limit is the memory limit of the process; 0 means none.
	Size, Limit int64
	// Full means that the member accepts no more data. Scarce means that it is full, or nearly so.
	Full, Scarce bool
	// Room is the largest size at which the memory is not scarce. MaxSize is the largest size that is safe for a short time.
	Room, MaxSize int64
}

// SetMemory reports a new measurement.
func (r *Replica) SetMemory(m Memory) {
	r.memoryLimit.Store(m.Limit)
	r.inbox.put(Input{Kind: InputMemory, Memory: &m})
}

// checkSnapshotSize refuses a snapshot with which this member could not start, unless the majority may need the member.
func (r *Replica) checkSnapshotSize(announced SnapshotInfo) error {
	s, limit, size := r.state.Load(), r.memoryLimit.Load(), announced.neededMemory()
	fits := limit == 0 || size <= limit
	isNeeded := s.Paused && !s.OthersHaveRoom
	if fits || isNeeded {
		return nil
	}
	r.inbox.put(Input{Kind: InputSnapshotRefused, Snapshot: announced})
	return fmt.Errorf("replica: the snapshot needs %d MiB of memory, but the limit is %d MiB", size>>20, limit>>20)
}

// Paused returns [State.Paused].
func (r *Replica) Paused() bool { return r.state.Load().Paused }

// HasRoomWithout reports whether this member knows a majority of the voters that has room for more data without member id.
func (r *Replica) HasRoomWithout(id uint64) bool { return r.state.Load().hasRoomWithout(id) }

func (s *State) hasRoomWithout(id uint64) bool {
	if s.withRoom == nil {
		return false
	}
	suffices := func(voters []uint64) bool {
		others := filter(voters, func(voter uint64) bool { return voter != id && slices.Contains(*s.withRoom, voter) })
		return len(others) > len(voters)/2
	}
	outgoing := s.confState.GetVotersOutgoing()
	return suffices(s.confState.GetVoters()) && (len(outgoing) == 0 || suffices(outgoing))
}

// fittingPause is the number of election timeouts between two snapshots for the same paused member.
const fittingPause = 10

type memoryState struct {
	Memory
	// leaderSize is the last known size of the leader's state. peakSize is its maximum over the entries that this member lacks.
	leaderSize, peakSize int64
	leader               uint64 // the last one that followLeaderSize has seen
	// fitting is the index of the snapshot that this member may install although it is paused.
	fitting uint64
}

// peerMemory describes the memory of another member. Followers use only size.
type peerMemory struct {
	size int64 // see Memory.Size; known only while the member is not paused
	room int64 // see Memory.Room; known only while the member is paused
	// snapshotFrom is the lowest index of a snapshot that fits into room, or 0 if none is being taken.
	snapshotFrom uint64
	requestedAt  int64
}

func (c *Core) setMemory(m Memory) {
	if m.Full != c.memory.Full || m.Scarce != c.memory.Scarce {
		c.detector.checkSoon()
	}
	c.memory.Memory = m
}

// snapshotRefused pauses this member. The leader would otherwise repeat the same snapshot, even if its state has shrunk.
// An older program, which announces no size, would never send the snapshot that ends the pause.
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

// room returns the largest state that this member can install. The snapshot frees the entries that wait.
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

// followLeaderSize uses the last notice of a new leader, because its entries can arrive before the next one. The sizes of
// other members do not count: a paused member does not campaign, so they could prevent every election.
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
	m.leaderSize, m.peakSize = size, max(m.peakSize, size)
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

// checkPause decides whether this member applies entries.
func (c *Core) checkPause() {
	m := &c.memory
	if m.Limit == 0 {
		return
	}
	if c.isLeader() && !c.state.Paused {
		m.leaderSize, m.peakSize = m.Size, m.Size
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
	to, isSnapshot := m.GetTo(), m.GetType() == raftpb.MsgSnap
	if m.GetType() != raftpb.MsgApp && !isSnapshot || !c.detector.isPaused(to) {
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
	c.state.NeededPaused, c.state.PausedRoom = raft.None, 0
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

// sendFittingSnapshot takes a snapshot when the state fits into a paused member, and sends it. An older one could be larger.
// The field Index, which raft leaves unused in a snapshot message, marks it.
func (c *Core) sendFittingSnapshot(id uint64) {
	p, s := c.peer(id), c.storage.snapshot
	sending := slices.ContainsFunc(c.snapshots.sending, func(o outgoingSnapshot) bool { return o.to == id })
	isTaken := p.memory.snapshotFrom != 0 && s.Index >= p.memory.snapshotFrom
	switch {
	case sending || c.memory.Size > p.memory.room || c.detector.appliedBy(id) >= c.state.Applied:
		p.memory.snapshotFrom = 0
	case isTaken && s.neededMemory() <= p.memory.room:
		p.memory.snapshotFrom = 0
		c.sendSnapshot(&raftpb.Message{
			Type: raftpb.MsgSnap.Enum(), From: new(c.id), To: new(id), Term: new(c.state.Term), Index: new(s.Index), Snapshot: raftSnapshot(s),
		})
	case !c.detector.within(fittingPause, p.memory.requestedAt):
		p.memory.snapshotFrom, p.memory.requestedAt = c.state.Applied, c.runTime()
		c.snapshots.requested = true
	}
}

// offerWhilePaused is offerSnapshot for a paused member. The snapshot replaces the tasks that wait.
func (c *Core) offerWhilePaused(m *raftpb.Message) {
	if len(c.tasks.issued) > 0 || len(c.writes.pending) > 0 || c.node.HasReady() { // the storage must contain the whole state of raft
		return
	}
	c.snapshots.offered = nil
	c.observeRaft()
	s, commit := c.snapshots.find(m.GetSnapshot().GetMetadata()), c.state.Commit
	term, err := c.storage.Term(s.Index)
	inLog := err == nil && term == s.Term
	_ = c.node.Step(m)
	c.observeRaft()
	fits := m.GetIndex() == s.Index && s.neededMemory() <= c.room()
	replacesLog := !inLog && commit < s.Index && c.state.Commit == s.Index
	follows := c.state.Role == Follower && c.state.Term == c.writes.hardState.Term
	switch {
	case replacesLog:
		c.dropWaitingTasks()
	case fits && inLog && s.Index > max(c.state.Applied, c.storage.snapshot.Index) && follows:
		c.skipTo(s)
	}
	isAccepted := replacesLog || c.storage.snapshot.Index == s.Index
	if fits && isAccepted {
		c.memory.fitting, c.memory.leaderSize, c.memory.peakSize = s.Index, 0, 0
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
	c.storage.conf, c.storage.startCommit = s.ConfState, c.writes.hardState.Commit
	if err := c.startRaft(); err != nil {
		panic(fmt.Sprintf("replica: start raft at snapshot %d: %v", s.Index, err))
	}
	c.startWrite(pendingWrite{started: c.now, truncates: true},
		Batch{State: c.writes.hardState, Snapshot: LogPosition{Index: s.Index, Term: s.Term}})
}

// holds reports whether a task must wait for the end of the pause.
func (c *Core) holds(t Task) bool {
	installsFittingSnapshot := t.Install.Index != 0 && t.Install.Index == c.memory.fitting
	return c.state.Paused && !installsFittingSnapshot
}
