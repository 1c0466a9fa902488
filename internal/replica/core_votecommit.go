package replica

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// This file lets vote messages carry a commit index between a candidate and a member that is not a
// voter according to its own configuration. Such a member does not campaign, and it refuses its
// vote if its log is longer. If the candidate's configuration needs that vote, nobody can be
// elected. One of the two has then missed the commit of a demotion, a removal or a promotion.
//
// Each of the two therefore states its last applied entry, in two fields that raft leaves unused in
// vote requests and responses: Commit is the index of the entry, and RejectHint is its term. Older
// versions of Concord ignore these fields.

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
}

// senderTerm returns the term in which a member has created m. For a pre-vote request, that is one
// less than the term in the message.
func senderTerm(m *raftpb.Message) uint64 {
	if m.GetType() == raftpb.MsgPreVote {
		return m.GetTerm() - 1
	}
	return m.GetTerm()
}
