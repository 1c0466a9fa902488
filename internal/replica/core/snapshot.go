package core

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/replica/detector"
	"github.com/concord-kv/concord/internal/storage/raftlog"
)

type snapshots struct {
	failed    bool   // the last snapshot could not be stored
	newBytes  int64  // size of the log since the last snapshot
	lastSize  int64  // size of the last snapshot
	oldest    uint64 // index of the oldest snapshot on disk
	taking    bool
	requested bool // take the next snapshot as soon as possible

	// The field received lists the snapshots from the leader that are on disk and ready to install.
	// The field offered holds the MsgSnap message of the newest one, until that message is passed
	// to raft.
	received []SnapshotInfo
	offered  *raftpb.Message
	sending  []outgoingSnapshot
}

type outgoingSnapshot struct{ to, index uint64 }

const maxReceived = 8

// beginSnapshotIfDue reports whether the caller must take a snapshot now. If so, it marks the
// snapshot as in progress.
func (c *Core) beginSnapshotIfDue() bool {
	s := &c.snapshots
	// Start no snapshot if one is being taken, or if this member has been removed. A snapshot would
	// store the removal on disk, and after a restart the member could no longer pass on entries
	// that only it has; see logWrites.storableCommit.
	if s.taking || c.writes.removal != 0 {
		return false
	}
	logHasGrown := s.newBytes > c.snapshotThreshold()
	isRequested := s.requested || c.storage.snapshotRequested
	if !logHasGrown && !isRequested {
		return false
	}
	s.taking = true
	s.requested = false
	s.newBytes = 0
	return true
}

// snapshotThreshold returns the growth of the log after which this member takes a snapshot. It
// differs between members, which have the same log: writes would be slow while a majority is busy
// with snapshots.
func (c *Core) snapshotThreshold() int64 {
	const positions, stepDivisor = 8, 32
	threshold := max(c.options.SnapshotBytes, c.snapshots.lastSize)
	position, _ := slices.BinarySearch(c.conf.members, c.id)
	return threshold - threshold/stepDivisor*int64(position%positions)
}

// snapshotCreated records the new local snapshot s in the Raft log. Once this record is durable,
// old log entries can be removed. It ignores s if a newer snapshot from the leader is installed, or
// is being installed.
func (c *Core) snapshotCreated(s SnapshotInfo, oldest uint64) {
	c.snapshots.taking = false
	c.storage.snapshotRequested = false // raft asks again if s does not suffice

	if s.Index == 0 { // no snapshot was taken
		return
	}
	isSuperseded := s.Index <= c.storage.snapshot.Index || c.writes.installsSnapshot(s.Index)
	if isSuperseded {
		return
	}
	c.storage.snapshot = s
	c.snapshots.lastSize = s.Size
	c.snapshots.oldest = oldest
	c.snapshots.failed = false
	c.startWrite(pendingWrite{started: c.now, truncates: true},
		raftlog.Batch{State: c.writes.hardState, Snapshot: raftlog.Position{Index: s.Index, Term: s.Term}})
}

// snapshotFailed is called when a snapshot could not be stored. It frees disk space for the next
// attempt: it removes the log entries that were kept only for other members to catch up.
func (c *Core) snapshotFailed() {
	c.snapshots.failed = true
	c.snapshotsRemoved(c.snapshots.oldest)
}

// snapshotsRemoved truncates the Raft log after the snapshots older than the given index were
// deleted.
func (c *Core) snapshotsRemoved(index uint64) {
	// Advance the index up to which the log may be truncated, but not past the snapshot that raft
	// currently uses. raft still needs the entries after that snapshot.
	c.snapshots.oldest = max(c.snapshots.oldest, min(index, c.storage.snapshot.Index))
	if !slices.ContainsFunc(c.writes.pending, func(w pendingWrite) bool { return w.truncates }) {
		c.truncateLog()
	}
}

// catchUpBytes returns how many bytes of the log are retained for slow followers:
// [Options.CatchUpBytes], or its default. The default lets a follower catch up after a snapshot
// transfer. It covers the log that follows the snapshot when the transfer starts, which can be as
// large as the snapshot; the growth of the log during the transfer, which is less than that if the
// network is faster than the clients write; and the growth while the follower stores the snapshot.
func (c *Core) catchUpBytes() int64 {
	o := &c.options
	return cmp.Or(o.CatchUpBytes, 2*max(o.SnapshotBytes, c.snapshots.lastSize)+o.SnapshotBytes)
}

// neededEntries returns, for each follower, the index of the first log entry that it still needs.
// It includes only followers that respond or are receiving a snapshot, and adds [Options.LogHold].
func (c *Core) neededEntries() (indexes []uint64) {
	if reader := c.options.LogHold; reader != nil {
		if index := reader.NeededIndex(); index != 0 {
			indexes = append(indexes, max(index, c.storage.first))
		}
	}
	for _, s := range c.snapshots.sending {
		indexes = append(indexes, s.index+1)
	}
	if !c.isLeader() {
		return indexes
	}
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		isActiveFollower := id != c.id && c.detector.Responds(id) && !c.detector.IsPaused(id)
		switch {
		case !isActiveFollower:
		case pr.State == tracker.StateReplicate:
			indexes = append(indexes, pr.Match+1)
		default: // Match is outdated until the follower has acknowledged a snapshot
			indexes = append(indexes, pr.Next)
		}
	})
	return indexes
}

// truncateLog removes the log entries up to the oldest snapshot on disk.
func (c *Core) truncateLog() {
	first := c.snapshots.oldest + 1
	damaged := c.detector.ExternalFault() == detector.FaultDamaged
	lacksSpace := c.detector.ExternalFault() == detector.FaultFull || c.snapshots.failed
	if !damaged && !lacksSpace {
		// Keep the entries that a lagging reader still needs, unless it is too far behind.
		for _, i := range c.neededEntries() {
			if i >= c.storage.first && c.storage.bytesFrom(i) <= c.catchUpBytes() {
				first = min(first, i)
			}
		}
	}
	removesEntries := first > c.storage.first
	if !removesEntries && !damaged {
		return
	}
	if c.writes.installsSnapshot(first) {
		return // a pending write replaces the log
	}
	if err := c.storage.compact(first); err != nil {
		panic(fmt.Sprintf("replica: read the term of the entry before %d: %v", first, err))
	}
	c.out.TruncateBefore = first
}

// sendSnapshot requests the transfer of the snapshot that the MsgSnap m describes. Only one
// snapshot is sent to a member at a time.
func (c *Core) sendSnapshot(m *raftpb.Message) {
	to, index := m.GetTo(), m.GetSnapshot().GetMetadata().GetIndex()
	for _, s := range c.snapshots.sending {
		if s.to == to {
			c.node.ReportSnapshot(to, raft.SnapshotFailure) // raft tries again later
			return
		}
	}
	if s := c.storage.snapshot; s.Index == index {
		m.Context = encodeSizes(s) // raft ignores the context of a snapshot
	}
	c.snapshots.sending = append(c.snapshots.sending, outgoingSnapshot{to: to, index: index})
	c.out.Snapshots = append(c.out.Snapshots, SnapshotTransfer{To: to, Index: index, Header: encodeRaft(raftHeader{kind: wireRaft}, m)})
}

// snapshotSent reports to raft whether a snapshot transfer succeeded. Without a report,
// raft would never send entries to the member again (etcd-io/etcd#10225).
func (c *Core) snapshotSent(to uint64, ok bool) {
	for i, s := range c.snapshots.sending {
		if s.to == to {
			c.snapshots.sending = append(c.snapshots.sending[:i:i], c.snapshots.sending[i+1:]...)
			status := raft.SnapshotFailure
			if ok {
				status = raft.SnapshotFinish
			}
			c.node.ReportSnapshot(to, status)
			return
		}
	}
}

// snapshotReceived validates a snapshot that was received from the leader and is on
// disk, and offers it to raft.
func (c *Core) snapshotReceived(from uint64, header []byte, s SnapshotInfo) error {
	e, err := parseEnvelope(header)
	if err != nil {
		return err
	}
	m := &raftpb.Message{}
	if err := proto.Unmarshal(e.variable, m); err != nil {
		return fmt.Errorf("%w: %w", errInvalidMessage, err)
	}
	md := m.GetSnapshot().GetMetadata()
	isSnapshotMessage := e.kind == wireRaft && m.GetType() == raftpb.MsgSnap
	matchesConnection := m.GetFrom() == from && m.GetTo() == c.id
	hasPosition := s.Index != 0 && s.Term != 0
	matchesFile := md.GetIndex() == s.Index && md.GetTerm() == s.Term
	numbersValid := s.Term <= m.GetTerm() && m.GetTerm() <= maxNumber && s.Index <= maxNumber
	hasOtherContent := len(m.GetEntries()) > 0 || len(m.GetResponses()) > 0
	switch {
	case !isSnapshotMessage || !matchesConnection:
		return fmt.Errorf("%w: the snapshot header of type %v names the sender %x and the receiver %x, but it was received from member %x",
			errInvalidMessage, m.GetType(), m.GetFrom(), m.GetTo(), from)
	case !hasPosition || !matchesFile:
		return fmt.Errorf("%w: the snapshot with index %d and term %d has a header for index %d and term %d",
			errInvalidMessage, s.Index, s.Term, md.GetIndex(), md.GetTerm())
	case !numbersValid || hasOtherContent:
		return fmt.Errorf("%w: the snapshot with index %d and term %d has an invalid header (term of the sender: %d)",
			errInvalidMessage, s.Index, s.Term, m.GetTerm())
	}
	if err := CheckConfState(s.ConfState); err != nil {
		return fmt.Errorf("%w: snapshot %d: %w", errInvalidMessage, s.Index, err)
	}
	if n := len(c.snapshots.received); n >= maxReceived {
		c.snapshots.received = append([]SnapshotInfo(nil), c.snapshots.received[1:]...)
	}
	c.snapshots.received = append(c.snapshots.received, s)
	m.Snapshot = raftSnapshot(s)
	c.snapshots.offered = m
	return nil
}

// offerSnapshot passes a received snapshot to raft, if that is safe now.
func (c *Core) offerSnapshot() {
	m := c.snapshots.offered
	if m == nil {
		return
	}
	// Refuse the snapshot if the leader lacks an entry that this member has committed (LostIndex).
	// Installing the snapshot could destroy the only copy of that entry.
	if c.state.LostIndex != 0 {
		c.snapshots.offered = nil
		return
	}
	if c.state.Paused {
		c.offerWhilePaused(m)
		return
	}
	// Apply pending configuration changes first. raft adopts the snapshot's configuration at once,
	// and an older change must not be applied on top of it.
	if c.tasks.hasChange() {
		return
	}
	c.snapshots.offered = nil
	if m.GetTerm() >= c.state.Term {
		c.election.timerStart = c.runTime()
	}
	_ = c.node.Step(m)
}

// readdressSnapshot makes a snapshot from an earlier leader look as if the current leader had sent
// it. raft ignores messages from old terms, so a transfer that outlasts a term would be wasted.
func (c *Core) readdressSnapshot() {
	m := c.snapshots.offered
	if m == nil {
		return
	}
	s := c.node.BasicStatus()
	hasNewerLeader := m.GetTerm() < s.GetTerm() && s.Lead != raft.None && s.Lead != c.id
	if hasNewerLeader {
		// Name the current leader as the snapshot's sender. This is safe, because a snapshot
		// contains only committed entries, which every later leader has too.
		m.From = new(s.Lead)
		m.Term = new(s.GetTerm())
	}
}

// IsInstalling reports whether this member is still installing a snapshot, and must therefore
// reject a new one.
func (c *Core) IsInstalling() bool {
	// Check whether the state machine has yet to load the current snapshot. Do not wait for a state
	// machine that is paused for lack of memory, because a newer snapshot may be small enough to
	// fit.
	waitsForMachine := c.state.Applied < c.storage.snapshot.Index && !c.state.Paused
	return c.snapshots.offered != nil || c.writes.installsSnapshot(1) || waitsForMachine
}

// find returns the received snapshot with the index and term in md.
func (s *snapshots) find(md *raftpb.SnapshotMetadata) SnapshotInfo {
	for _, info := range s.received {
		if info.Index == md.GetIndex() && info.Term == md.GetTerm() {
			return info
		}
	}
	panic(fmt.Sprintf("replica: raft installs snapshot %d, which was not received", md.GetIndex()))
}

// installSnapshot is called when the snapshot s has replaced the log. It adds a task
// that restores the state machine, after the tasks for earlier entries.
func (c *Core) installSnapshot(s SnapshotInfo) {
	c.storage.reset(raftlog.Position{Index: s.Index, Term: s.Term})
	c.useSnapshot(s)
}

// useSnapshot makes the received snapshot s this member's current snapshot. It queues a task that
// restores the state machine from s. The log must already contain the last entry of s, or start
// directly after that entry.
func (c *Core) useSnapshot(s SnapshotInfo) {
	c.storage.snapshot = s
	c.snapshots.failed = false
	c.writes.committed = s.Index
	c.writes.removal = 0
	c.setConfiguration(s.ConfState, s.Index)
	c.updatePeers()
	c.clock.logged = max(c.clock.logged, s.Time)
	c.tasks.waiting = append(c.tasks.waiting, Task{Install: s})
	c.snapshots.newBytes = 0
	c.snapshots.lastSize = s.Size
	c.snapshots.oldest = s.Index
	// Forget only the received snapshots that are older than s. A newer one may have arrived while
	// s was being recorded in the log, and raft still needs it.
	c.snapshots.received = slices.DeleteFunc(c.snapshots.received, func(r SnapshotInfo) bool { return r.Index < s.Index })
	if c.snapshots.offered.GetSnapshot().GetMetadata().GetIndex() < s.Index {
		c.snapshots.offered = nil
	}
}
