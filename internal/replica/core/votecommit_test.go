package core

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// voteNaming returns a pre-vote request for the next term, whose sender has applied an entry.
func (s *solo) voteNaming(applied raftlog.Position) *raftpb.Message {
	return &raftpb.Message{
		Type: raftpb.MsgPreVote.Enum(), Term: new(s.state.Term + 1), Index: &applied.Index, LogTerm: &applied.Term,
		Commit: &applied.Index, RejectHint: &applied.Term,
	}
}

func TestVoteCommitsOnlySameEntryAndOnlyWithoutLeader(t *testing.T) {
	t.Parallel()
	s, leader, third := newSoloFollower(t)
	s.hearRaft(leader, appendMessage(lastEntry(t, s.Core), s.state.Term, nil))
	last := lastEntry(t, s.Core)
	s.hearRaft(third, s.voteNaming(last))
	if s.state.Leader != leader {
		t.Errorf("a vote request has changed the leader from %d to %d", leader, s.state.Leader)
	}
	s.run(2 * s.options.ElectionTimeout)
	s.hearRaft(third, s.voteNaming(raftlog.Position{Index: last.Index, Term: last.Term - 1}))
	if s.state.Commit == last.Index || s.state.Role != PreCandidate {
		t.Errorf("after the proof of another entry, the member is %v with the commit index %d", s.state.Role, s.state.Commit)
	}
	s.hearRaft(third, s.voteNaming(last))
	if s.state.Commit != last.Index || s.state.Term != last.Term {
		t.Errorf("the commit index is %d in term %d, want %+v", s.state.Commit, s.state.Term, last)
	}
}

// Otherwise, the candidates would end each other's campaigns.
func TestVoteThatProvesNothingNewEndsNoCampaign(t *testing.T) {
	t.Parallel()
	s, _, third := newSoloFollower(t)
	s.run(2 * s.options.ElectionTimeout)
	s.hearRaft(third, s.voteNaming(lastEntry(t, s.Core)))
	if s.state.Role != PreCandidate {
		t.Errorf("the member is %v, want %v", s.state.Role, PreCandidate)
	}
}
