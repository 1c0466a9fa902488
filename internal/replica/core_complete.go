package replica

import (
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
)

// This file decides when a configuration change is complete; see State.Complete.
//
// A member starts with the configuration at its stored commit index. After a restart, a voter that has applied a
// change but has not stored this index needs a majority of the previous voters again.
//
// Two fields that raft leaves unused carry the evidence. Commit in a heartbeat response is the stored commit index of
// the follower. Index in a heartbeat is State.Complete of the leader. Both are at least 1; older programs send 0.

// olderStoreTime is the number of heartbeat intervals after which an older program is assumed to have stored a commit
// index. Such a program starts the write after one interval, and does not report its end.
const olderStoreTime = 3

// addCompletion adds the evidence of this member to a heartbeat or a heartbeat response.
func (c *Core) addCompletion(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeat {
		m.Index = new(max(c.state.Complete, 1))
	} else {
		m.Commit = new(max(c.writes.durableCommit, 1))
	}
}

// recordStoredCommit processes a response to the heartbeat that this leader sent at the time sentAt.
func (c *Core) recordStoredCommit(m *raftpb.Message, sentAt int64) {
	if !c.leadsTerm(m.GetTerm()) {
		return
	}
	p := c.peer(m.GetFrom())
	if m.GetCommit() != 0 {
		p.storedCommit = m.GetCommit()
		return
	}
	// An older program does not report the index.
	hadTime := sentAt-c.conf.setAt >= olderStoreTime*int64(c.options.HeartbeatInterval)
	if hadTime && p.storedCommit < c.conf.index {
		p.storedCommit = min(c.node.Status().Progress[m.GetFrom()].Match, c.conf.index)
	}
}

// recordCompletion processes a heartbeat of the leader.
func (c *Core) recordCompletion(m *raftpb.Message) {
	switch {
	case m.GetIndex() != 0:
		c.conf.complete = max(c.conf.complete, m.GetIndex())
	case !c.conf.isJoint() && c.writes.durableCommit >= c.conf.index: // an older leader reports nothing, so the own disk must suffice
		c.conf.complete = max(c.conf.complete, c.conf.index)
	}
}

// updateCompletion sets State.Complete.
func (c *Core) updateCompletion() {
	if c.conf.complete < c.conf.index && c.isLeader() && c.isConfigurationStored() {
		c.conf.complete = c.conf.index
	}
	if c.conf.complete >= c.conf.index {
		c.state.Complete = c.state.Applied
	}
}

// isConfigurationStored reports whether the configuration is final, and a majority of its voters would start with it.
func (c *Core) isConfigurationStored() bool {
	return !c.conf.isJoint() && uint64(c.conf.voters.CommittedIndex(storedCommits{c})) >= c.conf.index
}

// storedCommits implements quorum.AckedIndexer with the stored commit index of each voter.
type storedCommits struct{ c *Core }

func (s storedCommits) AckedIndex(id uint64) (quorum.Index, bool) {
	if id == s.c.id {
		return quorum.Index(s.c.writes.durableCommit), true
	}
	return quorum.Index(s.c.peer(id).storedCommit), true
}
