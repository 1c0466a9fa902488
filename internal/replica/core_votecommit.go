package replica

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// This file passes a commit index between a candidate and a member that is no voter in its own configuration.
//
// Such a member does not campaign, and with a longer log it refuses its vote. If the candidate's configuration needs that
// vote, nobody can be elected. One of the two has then missed the commit of a demotion, a removal or a promotion.
//
// Each therefore names its last applied entry, in two fields that raft leaves unused in these messages: Commit is its
// index, and RejectHint its term. Older programs ignore them.

// addAppliedEntry completes a request for a vote, or the response to it.
func (c *Core) addAppliedEntry(m *raftpb.Message) {
	isRequest := m.GetType() == raftpb.MsgVote || m.GetType() == raftpb.MsgPreVote
	refusesAsLearner := m.GetReject() && !c.conf.isVoter(c.id)
	if !isRequest && !refusesAsLearner {
		return
	}
	if senderTerm(m) < c.node.BasicStatus().GetTerm() {
		return // m has waited for the disk, and the entry may have been committed in a later term than that of m
	}
	term, err := c.storage.Term(c.state.Applied)
	if err != nil {
		return // a snapshot is being installed; the next campaign repeats the exchange
	}
	m.Commit = new(c.state.Applied)
	m.RejectHint = new(term)
}

// commitAppliedEntry commits the log up to the entry that m names. Two logs with the same entry are equal up to it.
func (c *Core) commitAppliedEntry(m *raftpb.Message) {
	status := c.node.BasicStatus()
	if status.Lead != raft.None || m.GetCommit() <= status.GetCommit() {
		return
	}
	term, err := c.storage.Term(m.GetCommit())
	if err != nil || term != m.GetRejectHint() {
		return
	}
	// This member must adopt the term of the sender. A leader from before the commit may have other entries.
	newTerm := max(status.GetTerm(), senderTerm(m))
	// raft accepts a commit index only from a leader, so the sender has this role for one message without entries.
	_ = c.node.Step(&raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: m.From, To: m.To, Term: new(newTerm),
		Index: m.Commit, LogTerm: m.RejectHint, Commit: m.Commit,
	})
	_ = c.node.ForgetLeader()
}

// senderTerm returns the term in which a member has created m. A pre-vote names the next term.
func senderTerm(m *raftpb.Message) uint64 {
	if m.GetType() == raftpb.MsgPreVote {
		return m.GetTerm() - 1
	}
	return m.GetTerm()
}
