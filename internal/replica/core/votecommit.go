package core

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// This file lets vote messages prove a commit, which every member without a leader accepts. A
// member that has missed the commit of a membership change counts the wrong voters, so it may be
// unable to win an election. If its log is the longest, it also refuses to elect anybody else.
//
// A candidate therefore states its last applied entry in its requests. A member without a vote
// sends no requests, and states it in its refusals. Both use fields that raft leaves unused: Commit
// is the index of the entry, and RejectHint is its term.

// addAppliedEntry adds the index and term of the last applied entry to a vote message. This lets
// the receiver learn that a membership change is committed, even without a leader.
func (c *Core) addAppliedEntry(m *raftpb.Message) {
	isRequest := m.GetType() == raftpb.MsgVote || m.GetType() == raftpb.MsgPreVote
	refusesAsLearner := m.GetReject() && !c.conf.isVoter(c.id)
	if !isRequest && !refusesAsLearner {
		return
	}
	if senderTerm(m) < c.node.BasicStatus().GetTerm() {
		return // the term has risen while m waited for the disk, so the applied entry may be from a later term than m
	}
	term, err := c.storage.Term(c.state.Applied)
	if err != nil {
		return // a snapshot is being installed; the next campaign repeats the exchange
	}
	m.Commit = new(c.state.Applied)
	m.RejectHint = new(term)
}

// commitAppliedEntry lets a member without a leader advance its commit index. The vote message m
// names an entry that its sender has applied, which must therefore be committed.
func (c *Core) commitAppliedEntry(m *raftpb.Message) {
	status := c.node.BasicStatus()
	if status.Lead != raft.None || m.GetCommit() <= status.GetCommit() {
		return
	}
	// Our log must contain the same entry. By Raft's log matching property, all earlier entries
	// then match too.
	term, err := c.storage.Term(m.GetCommit())
	if err != nil || term != m.GetRejectHint() {
		return
	}
	// Adopt the sender's term if it is higher, so that this member rejects leaders of older terms.
	// Their logs may conflict with the entry that the sender reports as committed.
	newTerm := max(status.GetTerm(), senderTerm(m))
	// The raft library accepts a commit index only from a leader. Therefore pretend that the sender
	// is the leader and has sent an empty MsgApp. Afterwards, ForgetLeader removes this false
	// leader.
	_ = c.node.Step(&raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: m.From, To: m.To, Term: new(newTerm),
		Index: m.Commit, LogTerm: m.RejectHint, Commit: m.Commit,
	})
	_ = c.node.ForgetLeader()
	if status.RaftState != raft.StateFollower { // the false leader has ended this member's campaign
		c.planRetry()
	}
}

// senderTerm returns the term in which a member has created m. For a pre-vote request, that is one
// less than the term in the message.
func senderTerm(m *raftpb.Message) uint64 {
	if m.GetType() == raftpb.MsgPreVote {
		return m.GetTerm() - 1
	}
	return m.GetTerm()
}
