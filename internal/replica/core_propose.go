package replica

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// proposalFlow decides when a leader may propose the next log entry, and when a
// follower may forward the next group of commands.
type proposalFlow struct {
	uncommitted    []uint64 // indexes of entries that this leader has appended
	awaitingAppend bool     // the last proposal has no index yet
	localFirst     bool     // the last entry started with this member's groups
	lastCount      int      // number of commands in the last entry or forwarded group
	buffer         []byte   // memory for the next entry
}

func (f *proposalFlow) reset() { f.uncommitted, f.awaitingAppend = nil, false }

func (f *proposalFlow) committed(index uint64) {
	n := 0
	for n < len(f.uncommitted) && f.uncommitted[n] <= index {
		n++
	}
	f.uncommitted = f.uncommitted[n:]
}

// Waiting commands with a total size of largeEntry bytes do not wait for the commit of the previous
// entry. The leader then prepares their entry while the disk still writes the previous entry.
const largeEntry = 64 << 10

// allows reports whether another log entry may be proposed. The argument inProgress is the number
// of uncommitted entries. If few commands are waiting, only one entry may be uncommitted, because
// one large entry costs less than two small ones. If many are waiting, the limit is 2 entries. On
// slow disks it is 4, because measurements have shown that this increases the throughput.
func (f *proposalFlow) allows(inProgress, count int, bytes int64, c *Core) bool {
	if inProgress == 0 {
		return true
	}
	limit := 2
	if c.writes.areSlow() {
		limit = 4
	}
	return inProgress < limit && (count >= max(16, f.lastCount/2) || bytes >= min(largeEntry, int64(c.options.MaxEntryBytes)/2))
}

// mayPropose reports whether the leader may now propose a log entry with count commands.
func (c *Core) mayPropose(count int, bytes int64) bool {
	if c.state.DiskStalled || c.conf.transferring || c.flow.awaitingAppend || c.awaitingOldTerm() || c.isLosingVote() {
		return false
	}
	return c.flow.allows(len(c.flow.uncommitted), count, bytes, c)
}

// propose packs the leader's own commands and those from followers into one log entry.
func (c *Core) propose() {
	local := c.queue.groups[c.queue.sent:]
	if !c.isLeader() || len(local)+len(c.forwarded.groups) == 0 || c.awaitingOldTerm() {
		return
	}
	for i := 0; i < len(local); i++ {
		if g := local[i]; g.RequiredTerm != 0 && g.RequiredTerm != c.state.Term {
			c.failGroup(c.queue.sent+i, ErrNotLeader)
			local = c.queue.groups[c.queue.sent:]
			i--
		}
	}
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
	c.flow.awaitingAppend, c.flow.lastCount, c.clock.logged = true, p.count, time
}

// reuse retains buffer for the encoding of the next log entry, unless the buffer is too large.
func (f *proposalFlow) reuse(buffer []byte) {
	if cap(buffer) <= maxFreeBufferBytes*2 {
		f.buffer = buffer
	}
}

type entryPacker struct {
	payload  []byte
	maxBytes int
	count    int // of commands
}

// add adds the group g to the log entry if there is enough space. It always adds the first group.
func (p *entryPacker) add(g encodedGroup) bool {
	if p.count > 0 && len(p.payload)+len(g.data) > p.maxBytes {
		return false
	}
	p.payload = appendGroup(p.payload, g)
	p.count += g.count
	return true
}

// addLocal adds this member's groups of commands to the log entry, and returns the number added.
func (p *entryPacker) addLocal(c *Core, groups []*Group) (n int) {
	for n < len(groups) && p.add(encodedGroup{c.id, c.incarnation, groups[n].Seq, groups[n].Count, groups[n].Data}) {
		n++
	}
	return n
}

func (c *Core) entriesAppended(ents []*raftpb.Entry) {
	for _, e := range ents {
		c.detector.observeSize(len(e.GetData()))
		proposed := c.isLeader() && e.GetTerm() == c.state.Term // by this leader
		if proposed {
			c.termStart = min(c.termStart, e.GetIndex())
			if p := c.conf.proposal; p != nil && p.probe == 0 {
				p.probe = e.GetIndex()
			}
		}
		switch {
		case e.GetType() != raftpb.EntryNormal:
			if proposed {
				voters, _ := c.votersAfter(decodeChange(e))
				c.conf.lastChange, c.conf.takesOwnVote = e.GetIndex(), !slices.Contains(voters, c.id)
				if len(e.GetData()) > 0 { // otherwise, raft leaves a joint configuration
					c.conf.proposal = nil
				}
			}
			c.observeTime(e)
		case len(e.GetData()) == 0:
		case proposed:
			c.flow.uncommitted = append(c.flow.uncommitted, e.GetIndex())
			c.flow.awaitingAppend = false
		default:
			c.observeTime(e)
		}
	}
}
