package core

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// proposalFlow decides when a leader may propose the next log entry, and when a
// follower may forward the next group of commands.
type proposalFlow struct {
	entries        pipeline // the uncommitted entries of this leader, by index
	forwards       pipeline // the unapplied groups that this follower has forwarded, by sequence
	awaitingAppend bool     // the last proposal has no index yet
	localFirst     bool     // the last entry started with this member's groups
	lastCount      int      // number of commands in the last entry or forwarded group
	buffer         []byte   // memory for the next entry
}

func (f *proposalFlow) reset() {
	f.entries = pipeline{}
	f.awaitingAppend = false
}

// If the waiting commands have at least largeEntry bytes in total, the leader proposes them without
// waiting for the commit of the previous entry. It can then prepare the new entry while the disk
// still writes the previous one.
const largeEntry = 64 << 10

// writePipeline returns the pipeline that this member's commands enter next.
func (c *Core) writePipeline() *pipeline {
	if c.isLeader() {
		return &c.flow.entries
	}
	return &c.flow.forwards
}

// mayStartBatch reports whether the waiting commands may be proposed or forwarded now.
func (c *Core) mayStartBatch(count int, bytes int64) bool {
	p := c.writePipeline()
	inProgress := len(p.batches)
	if inProgress == 0 {
		return true
	}
	// While the leader's disk is busy, a new entry would wait anyway, and can still grow.
	waitsForDisk := c.isLeader() && len(c.writes.pending) > 0
	fits := p.bytes+bytes <= 2*int64(c.options.MaxEntryBytes)
	if count >= p.minBatch() && fits && !waitsForDisk {
		return true
	}
	// Otherwise, only a few large batches overlap.
	limit := 2
	if c.writes.areSlow() {
		// Allow more uncommitted entries if the disk is slow. In benchmarks, this raised the
		// throughput.
		limit = 4
	}
	// Check whether enough commands are waiting to justify another log entry. A few commands should
	// wait for more, because one large entry is cheaper than two small ones.
	manyCommands := count >= max(16, c.flow.lastCount/2)
	manyBytes := bytes >= min(largeEntry, int64(c.options.MaxEntryBytes)/2)
	worthAnEntry := manyCommands || manyBytes
	return inProgress < limit && worthAnEntry
}

// mayPropose reports whether the leader may now propose a log entry with count commands.
func (c *Core) mayPropose(count int, bytes int64) bool {
	givesUpLeadership := c.state.DiskStalled || c.conf.transferring || c.isLosingVote()
	if givesUpLeadership || c.flow.awaitingAppend || c.awaitingOldTerm() {
		return false
	}
	return c.mayStartBatch(count, bytes)
}

// propose packs the leader's own commands and those from followers into one log entry.
func (c *Core) propose() {
	hasCommands := c.queue.hasUnsent() || len(c.forwarded.groups) > 0
	if !c.isLeader() || !hasCommands || c.awaitingOldTerm() {
		return
	}
	c.failGroupsOfOtherTerms()
	local := c.queue.groups[c.queue.sent:]
	count, bytes := c.forwarded.count, c.forwarded.bytes
	for _, g := range local {
		count += g.Count
		bytes += int64(len(g.Data))
	}
	if !c.mayPropose(count, bytes) {
		return
	}
	time := c.clock.time(c.now)
	size := min(int(bytes), c.options.MaxEntryBytes) + (len(local)+len(c.forwarded.groups))*maxGroupHeader
	// raft copies the payload, so the next entry can use the same buffer.
	buffer := slices.Grow(c.flow.buffer[:0], wallHeader+size)
	p := entryPacker{payload: appendPayloadHeader(buffer, time, c.wall), maxBytes: c.options.MaxEntryBytes}
	defer func() { c.flow.reuse(p.payload) }()
	// The log entry may be too small for all commands. For fairness, alternate between adding local
	// commands first and adding forwarded commands first.
	localPacked, forwardedPacked := 0, 0
	c.flow.localFirst = !c.flow.localFirst
	if c.flow.localFirst {
		localPacked = p.addLocal(c, local)
	}
	for forwardedPacked < len(c.forwarded.groups) && p.add(c.forwarded.groups[forwardedPacked]) {
		forwardedPacked++
	}
	if !c.flow.localFirst {
		localPacked = p.addLocal(c, local)
	}
	if p.count == 0 || c.node.Propose(p.payload) != nil {
		return // raft has not appended the entry: try again later
	}
	for _, g := range local[:localPacked] {
		g.sentTerm = c.state.Term
	}
	c.queue.sent += localPacked
	c.forwarded.remove(forwardedPacked)
	c.flow.awaitingAppend = true
	c.flow.lastCount = p.count
	c.clock.logged = time
}

func (c *Core) failGroupsOfOtherTerms() {
	for i := c.queue.sent; i < len(c.queue.groups); {
		required := c.queue.groups[i].RequiredTerm
		if required != 0 && required != c.state.Term {
			c.failGroup(i, ErrNotLeader) // the next group moves to i
		} else {
			i++
		}
	}
}

// maxEntryBufferBytes is twice the default of Options.MaxEntryBytes.
const maxEntryBufferBytes = 2 << 20

// reuse retains buffer for the encoding of the next log entry, unless the buffer is too large.
func (f *proposalFlow) reuse(buffer []byte) {
	if cap(buffer) <= maxEntryBufferBytes {
		f.buffer = buffer
	}
}

type entryPacker struct {
	payload  []byte
	maxBytes int
	count    int // of commands
}

// add appends the commands in g to the log entry, and returns false if they do not fit. An empty
// entry accepts commands of any size.
func (p *entryPacker) add(g encodedGroup) bool {
	if p.count > 0 && len(p.payload)+len(g.data) > p.maxBytes {
		return false
	}
	p.payload = appendGroup(p.payload, g)
	p.count += g.count
	return true
}

// addLocal adds this member's own groups to the log entry that p is building. It returns how many
// groups it has added.
func (p *entryPacker) addLocal(c *Core, groups []*Group) int {
	for i, g := range groups {
		if !p.add(encodedGroup{origin: c.id, incarnation: c.incarnation, seq: g.Seq, count: g.Count, data: g.Data}) {
			return i
		}
	}
	return len(groups)
}

// entriesAppended updates the core's bookkeeping for new log entries, such as their sizes and
// times. It is called when the write of these entries to the log starts.
func (c *Core) entriesAppended(ents []*raftpb.Entry) {
	for _, e := range ents {
		c.detector.ObserveSize(len(e.GetData()))
		if c.leadsTerm(e.GetTerm()) {
			c.ownEntryAppended(e)
		} else {
			c.observeTime(e)
		}
	}
}

func (c *Core) ownEntryAppended(e *raftpb.Entry) {
	c.termStart = min(c.termStart, e.GetIndex())
	if p := c.conf.proposal; p != nil && p.testIndex == 0 {
		p.testIndex = e.GetIndex()
	}
	hasData := len(e.GetData()) > 0
	if e.GetType() == raftpb.EntryNormal {
		if hasData {
			c.flow.entries.add(sentBatch{number: e.GetIndex(), count: c.flow.lastCount, bytes: int64(len(e.GetData())), sentAt: c.now})
			c.flow.awaitingAppend = false
		}
		return
	}
	voters, _ := c.votersAfter(decodeChange(e))
	c.conf.lastChange = e.GetIndex()
	c.conf.takesOwnVote = !slices.Contains(voters, c.id)
	if hasData { // otherwise, raft leaves a joint configuration
		c.conf.proposal = nil
	}
	c.observeTime(e)
}
