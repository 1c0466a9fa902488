package core

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/cluster/channel"
)

// commitDelay is the longest time for which the leader delays a commit message; see
// [commitMessages].
const commitDelay = 2 * time.Millisecond

// commitMessages contains the commit messages that a leader has delayed. A commit message is a
// MsgApp without entries, which only informs a follower of a new commit index.
//
// If a client of the leader sends one write after another, the MsgApp of the next write follows
// soon and carries the same commit index. The leader can then omit the delayed commit message. This
// halves the number of messages per write.
type commitMessages struct {
	delayed []*raftpb.Message // at most one per follower
	sendAt  int64             // time at which the delayed messages are sent, or 0

	// lastCommit is when the leader last sent a MsgApp that carried only a new commit index.
	lastCommit int64
	// sequential is true if the last write came right after a commit. This suggests a client that
	// waits for each write before it sends the next.
	sequential bool
	// forwardedUntil is the time until which the leader announces each commit at once, because a
	// follower has forwarded a request, and needs the commit index to answer its client.
	forwardedUntil int64
}

// delayAppend holds back a MsgApp that carries only a new commit index, if another MsgApp is likely
// to follow soon. It returns true if it has done so.
func (c *Core) delayAppend(m *raftpb.Message) bool {
	s := &c.commits
	// Drop any delayed MsgApp for the same follower, because the new message supersedes it.
	s.delayed = slices.DeleteFunc(s.delayed, func(old *raftpb.Message) bool { return old.GetTo() == m.GetTo() })
	if len(s.delayed) == 0 {
		s.sendAt = 0
	}
	if len(m.GetEntries()) > 0 {
		s.sequential = c.now-s.lastCommit < int64(commitDelay/2)
		return false
	}
	s.lastCommit = c.now
	// During a membership change, send the new commit index at once. A removed member must learn
	// that its removal is committed before the leader closes the connection.
	changeInProgress := c.state.Applied < c.conf.lastChange
	followerWaits := c.now < s.forwardedUntil
	if !s.sequential || followerWaits || changeInProgress {
		return false
	}
	s.delayed = append(s.delayed, m)
	if s.sendAt == 0 {
		s.sendAt = c.now + int64(commitDelay)
	}
	return true
}

// requestForwarded is called when a follower has forwarded a read or a write to this member.
func (c *Core) requestForwarded() {
	c.commits.forwardedUntil = c.now + int64(c.options.HeartbeatInterval)/2
	c.sendCommits()
}

func (c *Core) checkCommits() {
	if c.commits.sendAt != 0 && c.now >= c.commits.sendAt {
		c.sendCommits()
	}
}

func (c *Core) sendCommits() {
	for _, m := range c.commits.delayed {
		c.sendPayload(m.GetTo(), channel.Append, encodeRaft(raftHeader{kind: wireRaft}, m))
	}
	c.commits.delayed = nil
	c.commits.sendAt = 0
}
