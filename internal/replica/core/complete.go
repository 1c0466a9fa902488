package core

import (
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
)

// This file decides when a configuration change is complete; see State.Complete. Applying the
// change is not enough, because a member restarts with the configuration at the commit index on its
// disk. If a voter restarts before it has stored the commit index of the change, it needs a
// majority of the previous voters again.
//
// The members exchange their progress in two fields that raft leaves unused. In a heartbeat
// response, Commit is the commit index on the follower's disk. In a heartbeat, Index is
// State.Complete of the leader. Both are at least 1, because members of 0.8.0 take 0 for a sender
// that does not report them.

// addCompletion adds the progress of membership changes to m. A heartbeat gets the log index up to
// which these changes are complete. A heartbeat response gets the commit index that the follower
// has saved on disk.
func (c *Core) addCompletion(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgHeartbeat {
		m.Index = new(max(c.state.Complete, 1))
	} else {
		m.Commit = new(max(c.writes.durableCommit, 1))
	}
}

// recordStoredCommit records which commit index a follower has on its disk. m is the follower's
// response to a heartbeat.
func (c *Core) recordStoredCommit(m *raftpb.Message) {
	if c.leadsTerm(m.GetTerm()) {
		c.peer(m.GetFrom()).storedCommit = m.GetCommit()
	}
}

func (c *Core) recordCompletion(m *raftpb.Message) {
	c.conf.complete = max(c.conf.complete, m.GetIndex())
}

// updateCompletion sets State.Complete.
func (c *Core) updateCompletion() {
	isIncomplete := c.conf.complete < c.conf.index
	if isIncomplete && c.isLeader() && c.isConfigurationStored() {
		c.conf.complete = c.conf.index
	}
	if c.conf.complete >= c.conf.index {
		c.state.Complete = c.state.Applied
	}
}

// isConfigurationStored reports whether a majority of the voters would still use the current Raft
// configuration after a restart. A voter does so if the commit index on its disk has reached the
// configuration's log entry. The result is false during joint consensus.
func (c *Core) isConfigurationStored() bool {
	return !c.conf.isJoint() && uint64(c.conf.voters.CommittedIndex(storedCommits{c})) >= c.conf.index
}

// storedCommits implements quorum.AckedIndexer. For each voter, it returns the commit index that
// this voter has saved on disk.
type storedCommits struct{ c *Core }

func (s storedCommits) AckedIndex(id uint64) (quorum.Index, bool) {
	if id == s.c.id {
		return quorum.Index(s.c.writes.durableCommit), true
	}
	return quorum.Index(s.c.peer(id).storedCommit), true
}
