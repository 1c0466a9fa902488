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
// State.Complete of the leader. Both are at least 1; older versions of Concord send 0.

// A follower with an older Concord version never confirms that it has stored the commit index on
// disk. It starts that write after one heartbeat interval, and the leader assumes that it is done
// after olderStoreTime intervals.
const olderStoreTime = 3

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
// response to the heartbeat that this leader sent at the time sentAt.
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

func (c *Core) recordCompletion(m *raftpb.Message) {
	switch {
	case m.GetIndex() != 0:
		c.conf.complete = max(c.conf.complete, m.GetIndex())
	case !c.conf.isJoint() && c.writes.durableCommit >= c.conf.index: // an older leader sends 0: rely on this member's disk
		c.conf.complete = max(c.conf.complete, c.conf.index)
	}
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
