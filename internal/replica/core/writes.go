package core

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/storage/raftlog"
)

type logWrites struct {
	// hardState is the newest hard state. The commit index on disk may be older; see
	// saveCommitIndex.
	hardState     raftlog.HardState
	savedCommit   uint64 // commit index in the last log write
	durableCommit uint64 // commit index in the last durable log write
	// committed is the highest index that raft has reported as committed. removal is the index of
	// the committed entry that removes this member, or 0.
	committed, removal uint64
	lastChange         uint64 // index of the last committed entry that does more than keep time
	lastDone           int64  // time at which the last log write was durable
	lastIndex          uint64 // last index in a write, durable or not
	lastSeq            uint64 // sequence of the last write
	pending            []pendingWrite
	// averageDuration is a moving average of the duration of log writes, in nanoseconds.
	averageDuration int64
}

// pendingWrite is a write that is not durable yet, with the work that depends on it.
type pendingWrite struct {
	seq       uint64
	started   int64
	commit    uint64
	entries   []*raftpb.Entry
	install   SnapshotInfo      // received snapshot that replaces the log, if Index is not 0
	truncates bool              // the write records a snapshot, after which the log can be truncated
	responses []*raftpb.Message // to send when the write is durable
	later     []*raftpb.Message // to send after responses; see deliverWhenDurable
}

// storageAppend processes a MsgStorageAppend message from raft. The entries, hard state
// and snapshot in the message must be durable before the responses in it are sent.
func (c *Core) storageAppend(m *raftpb.Message) {
	old := c.writes.hardState
	hasHardState := m.Term != nil || m.Vote != nil || m.Commit != nil
	if hasHardState {
		c.writes.hardState = raftlog.HardState{Term: m.GetTerm(), Vote: m.GetVote(), Commit: m.GetCommit()}
	}
	w := pendingWrite{started: c.now, entries: m.GetEntries(), responses: m.GetResponses()}
	b := raftlog.Batch{State: c.writes.hardState}
	if snap := m.GetSnapshot(); !raft.IsEmptySnap(snap) {
		w.install = c.snapshots.find(snap.GetMetadata())
		b.Snapshot = raftlog.Position{Index: w.install.Index, Term: w.install.Term}
		b.Reset = true
		c.writes.lastIndex = w.install.Index
	}
	if n := len(w.entries); n > 0 {
		b.Entries = make([]raftlog.Entry, n)
		for i, e := range w.entries {
			b.Entries[i] = raftlog.Entry{Index: e.GetIndex(), Term: e.GetTerm(), Type: uint8(e.GetType()), Data: e.GetData()}
		}
		c.writes.lastIndex = b.Entries[n-1].Index
		c.entriesAppended(w.entries)
	}
	changesLog := len(w.entries) > 0 || w.install.Index != 0
	changesTermOrVote := c.writes.hardState.Term != old.Term || c.writes.hardState.Vote != old.Vote
	if !changesLog && !changesTermOrVote {
		// Only the commit index has changed. Skip the disk write, because the next log write will
		// include the commit index. w.responses must still wait until earlier log writes are
		// durable.
		c.deliverWhenDurable(w.responses)
		return
	}
	c.startWrite(w, b)
}

// deliverWhenDurable delivers messages that need no write of their own after all pending writes.
//
// Of the messages behind one write, only the newest for each type and receiver remains, or each
// read and each campaign would add some while a disk hangs. Raft tolerates the loss of messages to
// other members. Those to this member describe the same log and term as their successors.
func (c *Core) deliverWhenDurable(messages []*raftpb.Message) {
	if len(c.writes.pending) == 0 {
		c.deliverResponses(messages)
		return
	}
	last := &c.writes.pending[len(c.writes.pending)-1]
	for _, m := range messages {
		isSuperseded := func(old *raftpb.Message) bool { return old.GetType() == m.GetType() && old.GetTo() == m.GetTo() }
		last.later = append(slices.DeleteFunc(last.later, isSuperseded), m)
	}
}

// entriesCommitted records that the given entries are committed. Call it before writing the commit
// index to disk.
func (c *Core) entriesCommitted(ents []*raftpb.Entry) {
	for _, e := range ents {
		c.writes.committed = e.GetIndex()
		if e.GetType() != raftpb.EntryNormal && removesMember(decodeChange(e), c.id) {
			// Remember the index of the entry that removes this member, so that
			// logWrites.storableCommit can keep the commit index on disk below it.
			c.writes.removal = e.GetIndex()
		}
	}
	for _, e := range slices.Backward(ents) {
		if !c.onlyKeepsTime(e) {
			c.writes.lastChange = e.GetIndex()
			break
		}
	}
}

// onlyKeepsTime reports whether e has one command, to which [Options.OnlyKeepsTime] applies. An
// entry with several commands belongs to a load whose next write follows soon anyway.
func (c *Core) onlyKeepsTime(e *raftpb.Entry) bool {
	if c.options.OnlyKeepsTime == nil || e.GetType() != raftpb.EntryNormal || len(e.GetData()) == 0 {
		return false
	}
	_, _, groups, err := payloadTime(e.GetData())
	if err != nil {
		return false
	}
	group, rest, err := parseGroup(groups)
	if err != nil || group.count != 1 || len(rest) > 0 {
		return false
	}
	commands, err := appendCommands(make([][]byte, 0, 1), group)
	return err == nil && c.options.OnlyKeepsTime(commands[0])
}

// timeCommitDelay is how long the commit of entries that only keep time may stay unsaved. It
// exceeds the second between the time entries of an idle leader, each of which saves the last.
const timeCommitDelay = 3 * time.Second

// commitSaveTime returns the time after which saveCommitIndex writes the commit index.
func (c *Core) commitSaveTime() int64 {
	w := &c.writes
	hasUnseenEntries := w.hardState.Commit > max(w.committed, w.savedCommit) // raft has not handed them out
	if w.lastChange > w.savedCommit || hasUnseenEntries {
		return w.lastDone + int64(c.options.HeartbeatInterval)
	}
	return w.lastDone + int64(max(c.options.HeartbeatInterval, timeCommitDelay))
}

func removesMember(cc *raftpb.ConfChangeV2, id uint64) bool {
	return slices.ContainsFunc(cc.GetChanges(), func(s *raftpb.ConfChangeSingle) bool {
		return s.GetType() == raftpb.ConfChangeRemoveNode && s.GetNodeId() == id
	})
}

// maxCommit returns the commit index that the next log write stores on disk.
func (w *logWrites) maxCommit() uint64 { return max(w.storableCommit(), w.savedCommit) }

// storableCommit returns the highest index that is committed, durable, and may be written to disk
// as the commit index. If an entry removes this member from the cluster, the result stays below the
// index of that entry.
//
// The reason is that a removed member may hold the only copy of the newest entries. After a
// restart, it must be able to vote and to replicate these entries. It can do so only if its disk
// does not show the removal as committed.
func (w *logWrites) storableCommit() uint64 {
	commit := min(w.hardState.Commit, w.committed)
	if w.removal != 0 {
		commit = min(commit, w.removal-1)
	}
	return commit
}

// startWrite queues the batch b to be written to the Raft log. It first fills in b.State.Commit.
func (c *Core) startWrite(w pendingWrite, b raftlog.Batch) {
	b.State.Commit = c.writes.maxCommit()
	if b.Reset {
		b.State.Commit = max(b.State.Commit, b.Snapshot.Index)
	}
	c.writes.lastSeq++
	c.writes.savedCommit = b.State.Commit
	w.seq = c.writes.lastSeq
	w.commit = b.State.Commit
	c.writes.pending = append(c.writes.pending, w)
	if len(w.entries) > 0 && c.isLeader() {
		c.comparison.start(&w)
	}
	c.out.Writes = append(c.out.Writes, Write{Seq: w.seq, Batch: b})
}

// saveCommitIndex writes a new commit index to disk if there was no other log write for a heartbeat
// interval. A restarted member applies its log up to the stored commit index. It can therefore
// serve the same data as before the restart, even if it cannot reach a majority.
func (c *Core) saveCommitIndex() {
	w := &c.writes
	logIsIdle := len(w.pending) == 0 && c.now > c.commitSaveTime()
	if w.maxCommit() <= w.savedCommit || !logIsIdle {
		return
	}
	if c.state.Applied >= w.hardState.Commit {
		c.startWrite(pendingWrite{started: c.now}, raftlog.Batch{State: w.hardState})
	}
}

// saveConfiguration writes the commit index to disk right after a configuration change was applied.
// Without this write, a restart would bring back the previous configuration; see [State.Complete].
func (c *Core) saveConfiguration() {
	w := &c.writes
	if w.savedCommit < c.conf.index && w.maxCommit() >= c.conf.index {
		c.startWrite(pendingWrite{started: c.now}, raftlog.Batch{State: w.hardState})
	}
}

// FinalWrite returns the log write that saves the commit index at a clean shutdown, or false if it
// is already saved.
//
// The caller must first wait for any running log write, but need not execute the queued ones. Do
// not call Step afterwards.
func (c *Core) FinalWrite() (b raftlog.Batch, necessary bool) {
	b.State = c.storage.log.State()
	commit := c.writes.storableCommit()
	if commit <= b.State.Commit {
		return raftlog.Batch{}, false
	}
	b.State.Commit = commit
	return b, true
}

// writeDuration returns for how long the oldest log write has been in progress, or 0.
func (c *Core) writeDuration() time.Duration {
	if len(c.writes.pending) == 0 {
		return 0
	}
	return time.Duration(c.now - c.writes.pending[0].started)
}

// writesDone is called when the log writes up to the number seq are durable. It does the work that
// depends on them, such as sending responses and installing a snapshot.
func (c *Core) writesDone(seq uint64) {
	if seq > c.writes.lastSeq {
		panic(fmt.Sprintf("replica: write %d is reported as durable, but the last write is %d", seq, c.writes.lastSeq))
	}
	for len(c.writes.pending) > 0 && c.writes.pending[0].seq <= seq {
		w := c.writes.pending[0]
		c.writes.pending[0] = pendingWrite{}
		c.writes.pending = c.writes.pending[1:]
		c.writes.lastDone = c.now
		c.writes.durableCommit = w.commit
		c.writes.averageDuration += (c.now - w.started - c.writes.averageDuration) / 8
		c.finishComparison(w.seq)
		if w.install.Index != 0 {
			c.installSnapshot(w.install)
		}
		c.cacheEntries(w.entries)
		c.deliverResponses(w.responses)
		c.deliverResponses(w.later)
		if w.truncates {
			c.truncateLog()
		}
	}
}

func (c *Core) deliverResponses(responses []*raftpb.Message) {
	for _, m := range responses {
		if m.GetTo() == c.id {
			// raft returns an error only if this member has left the configuration. The
			// response is then not necessary.
			_ = c.node.Step(m)
		} else {
			c.send(m)
		}
	}
}

// installsSnapshot reports whether a pending write replaces the log by a snapshot that
// contains the entry at index.
func (w *logWrites) installsSnapshot(index uint64) bool {
	return slices.ContainsFunc(w.pending, func(p pendingWrite) bool { return p.install.Index >= index })
}

// areSlow reports whether log writes take more than 2 ms on average. With such a slow disk,
// allowing more uncommitted log entries gave a higher throughput in measurements.
func (w *logWrites) areSlow() bool { return w.averageDuration > int64(2*time.Millisecond) }

// An idle member empties its cache of log entries, which saves up to 16 MiB. It does so after
// idleCacheTime without a new entry, if the cache holds at least minIdleCache bytes.
const (
	idleCacheTime = 2 * time.Second
	minIdleCache  = 256 << 10
)

func (c *Core) cacheEntries(entries []*raftpb.Entry) {
	c.storage.append(entries)
	if len(entries) > 0 && c.storage.bytes >= minIdleCache {
		c.emptyCacheAt = c.now + int64(idleCacheTime)
	}
}

func (c *Core) checkCache() {
	if c.emptyCacheAt != 0 && c.now >= c.emptyCacheAt {
		c.emptyCacheAt = 0
		c.storage.emptyCache()
	}
}
