package core

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/concord-kv/concord/internal/cluster/channel"
)

// groupQueue holds the groups that this member has proposed but not yet applied, oldest first.
type groupQueue struct {
	groups []*Group
	// sent is the number of command batches at the front of groups that were already sent, all in
	// the same term. If one of them is lost in a leader change, the later ones are lost too.
	sent int
	// A follower numbers the batches of commands that it forwards to the leader, from 1 in each
	// term. lastStream is the last number used, and streamTerm is the term in which it was used.
	lastStream, streamTerm uint64
	resendAt               int64  // when to ask the leader which group it expects
	lastSeq                uint64 // sequence of the last accepted group
	// lastAbandoned is the sequence number of the last [Group] that this member has given up on.
	// The callers have received an error, but the commands may still be applied.
	lastAbandoned uint64
	// resentFor is the last report of the leader that made this member resend groups, at resentAt.
	resentFor forwardStatusMessage
	resentAt  int64
}

// MaxGroupAge is how long a batch of commands may wait to enter the log. It must stay well below
// the five minutes for which duplicate requests are detected. Otherwise a request that the client
// has retried elsewhere could run twice.
const MaxGroupAge = time.Minute

func (c *Core) isTooOld(g *Group) bool { return c.now-g.CreatedAt >= int64(MaxGroupAge) }

// failOldUnsentGroups gives up on the groups that are still unsent after MaxGroupAge. Their callers
// get ErrNoLeader. These commands were not executed.
func (c *Core) failOldUnsentGroups() {
	q := &c.queue
	for i := len(q.groups) - 1; i >= q.sent; i-- {
		if c.isTooOld(q.groups[i]) {
			c.failGroup(i, ErrNoLeader)
		}
	}
}

func (c *Core) enqueueGroup(g *Group) {
	if g.Seq <= c.queue.lastSeq {
		panic(fmt.Sprintf("replica: group %d was proposed after group %d", g.Seq, c.queue.lastSeq))
	}
	c.queue.lastSeq = g.Seq
	g.CreatedAt = cmp.Or(g.CreatedAt, c.now)
	switch {
	case c.state.Leaderless, c.isTooOld(g):
		c.respond(ResponseGroup, g.Seq, ErrNoLeader)
	case g.RequiredTerm != 0 && !c.leadsTerm(g.RequiredTerm):
		c.respond(ResponseGroup, g.Seq, ErrNotLeader)
	default:
		c.queue.groups = append(c.queue.groups, g)
	}
}

// awaitingOldTerm reports whether commands that were sent to an earlier leader still have an
// unknown outcome. To preserve the order, this member sends no new commands during that time.
func (c *Core) awaitingOldTerm() bool {
	return c.queue.sent > 0 && c.queue.groups[0].sentTerm != c.state.Term
}

func (c *Core) removeAppliedGroups(seqs []uint64) {
	q := &c.queue
	for _, seq := range seqs {
		if seq <= q.lastAbandoned {
			continue
		}
		if q.sent == 0 || q.groups[0].Seq != seq {
			panic(fmt.Sprintf("replica: group %d was applied out of order: %d groups are waiting, of which %d were sent",
				seq, len(q.groups), q.sent))
		}
		c.out.AppliedGroups = append(c.out.AppliedGroups, q.groups[0])
		q.groups[0] = nil
		q.groups = q.groups[1:]
		q.sent--
		c.flow.forwards.finish(seq, c.now)
	}
	if len(seqs) > 0 {
		q.resendAt = c.now + 2*int64(c.options.HeartbeatInterval)
	}
}

// requeueLostGroups queues commands again that were lost in a leader change. Call it after applying
// an entry of the given term. That entry proves that unapplied commands from earlier terms will
// never be committed.
func (c *Core) requeueLostGroups(term uint64) {
	q := &c.queue
	if q.sent == 0 || q.groups[0].sentTerm >= term {
		return
	}
	keep := q.groups[:0]
	for _, g := range q.groups {
		g.sentTerm = 0
		if g.RequiredTerm != 0 && g.RequiredTerm < term {
			c.respond(ResponseGroup, g.Seq, ErrNotLeader)
		} else {
			keep = append(keep, g)
		}
	}
	clear(q.groups[len(keep):])
	q.groups = keep
	q.sent = 0
	c.flow.forwards = pipeline{}
	c.failOldUnsentGroups()
}

// abandonSentGroups fails the n oldest groups that were already sent to a leader. Call it when
// this member can no longer learn their results. That happens when the member installs a snapshot,
// or when lost commands are too old to resend.
func (c *Core) abandonSentGroups(n int) {
	q := &c.queue
	for _, g := range q.groups[:n] {
		c.respond(ResponseGroup, g.Seq, ErrLeaderChanged)
		q.lastAbandoned = g.Seq
	}
	q.groups = append([]*Group(nil), q.groups[n:]...)
	q.sent -= n
	c.flow.forwards.finish(q.lastAbandoned, c.now)
}

func (c *Core) failUnsentGroups(err error) {
	q := &c.queue
	for _, g := range q.groups[q.sent:] {
		c.respond(ResponseGroup, g.Seq, err)
	}
	clear(q.groups[q.sent:])
	q.groups = q.groups[:q.sent]
}

func (c *Core) failGroup(i int, err error) {
	c.respond(ResponseGroup, c.queue.groups[i].Seq, err)
	c.queue.groups = append(c.queue.groups[:i:i], c.queue.groups[i+1:]...)
}

// HasForwardedCommands reports whether commands of followers wait for this leader's next entry.
func (c *Core) HasForwardedCommands() bool { return c.forwarded.count > 0 }

// MinCommands returns how many commands this member must collect to start the next batch now. The
// result is 0 or less if the forwarded commands are enough.
func (c *Core) MinCommands() int { return c.writePipeline().minBatch() - c.forwarded.count }

// ReadyForGroup reports whether a batch of commands of this size could be appended to the log, or
// forwarded to the leader, right now. If not, the caller should keep collecting commands.
func (c *Core) ReadyForGroup(count int, bytes int64) bool {
	if c.state.Leader == raft.None || c.state.DiskStalled {
		return false
	}
	if c.queue.hasUnsent() || c.awaitingOldTerm() {
		return false
	}
	if c.isLeader() {
		return c.mayPropose(count+c.forwarded.count, bytes+c.forwarded.bytes)
	}
	return c.mayStartBatch(count, bytes)
}

func (q *groupQueue) hasUnsent() bool { return len(q.groups) > q.sent }

// mayForward reports whether this member can forward commands to a leader now. It must first know
// the outcome of all commands that it has sent in earlier terms.
func (c *Core) mayForward() bool {
	return c.state.Leader != raft.None && !c.isLeader() && !c.awaitingOldTerm()
}

func (c *Core) forwardGroups() {
	q := &c.queue
	if !q.hasUnsent() || !c.mayForward() {
		return
	}
	if q.streamTerm != c.state.Term {
		q.lastStream = 0
		q.streamTerm = c.state.Term
	}
	for q.sent < len(q.groups) {
		g := q.groups[q.sent]
		if g.RequiredTerm != 0 { // this member is no longer the leader of that term
			c.failGroup(q.sent, ErrNotLeader)
			continue
		}
		q.lastStream++
		g.sentTerm = c.state.Term
		g.stream = q.lastStream
		c.flow.lastCount = g.Count
		c.flow.forwards.add(sentBatch{number: g.Seq, count: g.Count, bytes: int64(len(g.Data)), sentAt: c.now})
		c.sendGroup(g)
		q.sent++
	}
	q.resendAt = c.now + 2*int64(c.options.HeartbeatInterval)
}

func (c *Core) sendGroup(g *Group) {
	c.detector.ObserveSize(len(g.Data))
	m := forwardMessage{term: g.sentTerm, incarnation: c.incarnation, stream: g.stream, seq: g.Seq, count: uint64(g.Count), data: g.Data}
	c.sendPayload(c.state.Leader, channel.Append, m.encode())
}

// checkForwardedGroups detects commands that were lost on their way to the leader.
func (c *Core) checkForwardedGroups() {
	c.failOldUnsentGroups()
	q := &c.queue
	isOverdue := q.sent != 0 && c.now >= q.resendAt
	if !isOverdue || !c.mayForward() {
		return
	}
	q.resendAt = c.now + 2*int64(c.options.HeartbeatInterval)
	// A forwardMessage without commands asks the leader which batch of commands it expects next.
	// The answer tells this follower what to resend.
	question := forwardMessage{term: c.state.Term, incarnation: c.incarnation}
	c.sendPayload(c.state.Leader, channel.Append, question.encode())
}

// receiveForwardStatus resends the commands that this follower has forwarded, but that the leader
// reports as missing.
func (c *Core) receiveForwardStatus(from uint64, m forwardStatusMessage) {
	isCurrent := from == c.state.Leader && m.term == c.state.Term && m.incarnation == c.incarnation
	if !isCurrent || c.awaitingOldTerm() {
		return
	}
	q := &c.queue
	// The leader reports a gap once for each later group. Resending all groups each time would
	// square their number.
	if m == q.resentFor && c.now-q.resentAt < int64(c.options.HeartbeatInterval) {
		return
	}
	for i, g := range slices.Backward(q.groups[:q.sent]) {
		if g.stream >= m.nextStream && c.isTooOld(g) {
			c.abandonSentGroups(i + 1)
			break
		}
	}
	first := q.lastStream + 1
	if q.sent > 0 {
		first = q.groups[0].stream
	}
	// m.nextStream is the number of the command batch that the leader expects next. If this
	// follower has given up on that batch, tell the leader to skip ahead.
	if m.nextStream < first && q.streamTerm == m.term {
		cancel := forwardMessage{term: m.term, incarnation: m.incarnation, stream: first - 1}
		c.sendPayload(from, channel.Append, cancel.encode())
	}
	for _, g := range q.groups[:q.sent] {
		if g.stream >= m.nextStream {
			c.sendGroup(g)
			q.resentFor = m
			q.resentAt = c.now
		}
	}
}
