package core

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// An outgoing voter can elect another leader, so the new voter must not serve reads alone.
func TestVotersOfConfiguration(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		state            *raftpb.ConfState
		votes, onlyVoter bool
		otherVoter       uint64
	}{
		"only voter":     {&raftpb.ConfState{Voters: []uint64{1}, Learners: []uint64{2}}, true, true, raft.None},
		"one of two":     {&raftpb.ConfState{Voters: []uint64{1, 2}}, true, false, 2},
		"learner":        {&raftpb.ConfState{Voters: []uint64{2}, Learners: []uint64{1}}, false, false, 2},
		"only new voter": {&raftpb.ConfState{Voters: []uint64{1}, VotersOutgoing: []uint64{1, 2, 3}}, true, false, 2},
		"outgoing voter": {&raftpb.ConfState{Voters: []uint64{2}, VotersOutgoing: []uint64{1, 3}}, true, false, 2},
		"not joined yet": {nil, false, false, raft.None},
	} {
		var f configuration
		f.set(test.state)
		if f.isVoter(1) != test.votes || f.isOnlyVoter(1) != test.onlyVoter || f.otherVoter(1) != test.otherVoter {
			t.Errorf("%s: isVoter is %t, isOnlyVoter is %t, otherVoter is %d", name, f.isVoter(1), f.isOnlyVoter(1), f.otherVoter(1))
		}
	}
}

// The leader would otherwise wait for a newer snapshot forever, or send one that a member rejects.
func TestSnapshotMustNameEachMemberInAnyRole(t *testing.T) {
	t.Parallel()
	var f configuration
	f.set(&raftpb.ConfState{Voters: []uint64{1, 2, 3}})
	if f.hasMemberNotIn(&raftpb.ConfState{Voters: []uint64{1}, Learners: []uint64{2}, VotersOutgoing: []uint64{3}}) {
		t.Error("a learner or an outgoing voter counts as missing")
	}
	if !f.hasMemberNotIn(&raftpb.ConfState{Voters: []uint64{1, 2}}) {
		t.Error("a missing member is not noticed")
	}
}

func TestInvalidMemberIDsOfConfigurationAreNamed(t *testing.T) {
	t.Parallel()
	for _, state := range []*raftpb.ConfState{
		{Voters: []uint64{1, 1}},
		{Voters: []uint64{1, raft.None}},
		{Voters: []uint64{1}, Learners: []uint64{2, 2}},
	} {
		if err := CheckConfState(state); !errors.Is(err, ErrInvalidChange) || !strings.Contains(err.Error(), "invalid member IDs") {
			t.Errorf("%v: got %v, want an error about the IDs", state, err)
		}
	}
}
