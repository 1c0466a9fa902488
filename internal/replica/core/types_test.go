package core

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func TestUnknownRole(t *testing.T) {
	t.Parallel()
	if got := Role(9).String(); got != "Role(9)" {
		t.Errorf("got %q, want %q", got, "Role(9)")
	}
}

func TestOldAndNewVotersHaveVote(t *testing.T) {
	s := State{confState: &raftpb.ConfState{Voters: []uint64{1}, VotersOutgoing: []uint64{2}, Learners: []uint64{3}}}
	for id, want := range map[uint64]bool{1: true, 2: true, 3: false} {
		if got := s.HasVote(id); got != want {
			t.Errorf("HasVote(%d) is %t, want %t", id, got, want)
		}
	}
}

func TestMemberWithStalledDiskHasFailedAsLeader(t *testing.T) {
	for s, want := range map[State]bool{{DiskStalled: true}: true, {LeadAfter: 2}: true, {LeadAfter: 1}: false} {
		if got := s.FailedAsLeader(1); got != want {
			t.Errorf("stalled %t, LeadAfter %d: got %t, want %t", s.DiskStalled, s.LeadAfter, got, want)
		}
	}
}
