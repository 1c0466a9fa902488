package core

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// tryChange requests a change on the leader m, and returns the error if m rejects it at once.
func (m *simMember) tryChange(id uint64, change MemberChange) error {
	m.core.Step(Input{Kind: InputConfChange, Now: m.sim.now, ID: id, Change: &ConfChange{Members: []MemberChange{change}}})
	o := m.core.Take()
	m.planTick()
	m.handle(o)
	for _, r := range o.Responses {
		if r.Kind == ResponseConfChange && r.ID == id {
			return r.Err
		}
	}
	return nil
}

func TestSecondChangeDoesNotReplacePendingOne(t *testing.T) {
	t.Parallel()
	s, leader, f := newIdleCluster(t, 3)
	if err := leader.tryChange(1, MemberChange{AddLearner, f[0].id}); err != nil {
		t.Fatal(err)
	}
	if err := leader.tryChange(2, MemberChange{AddLearner, f[1].id}); !errors.Is(err, ErrChangePending) {
		t.Errorf("the second change has the error %v, want %v", err, ErrChangePending)
	}
	s.runUntil("the first change is applied", func() bool { return !leader.core.conf.isVoter(f[0].id) })
}

func TestOnlyUncheckedRemovalMayLoseTheMajority(t *testing.T) {
	t.Parallel()
	for unchecked, want := range map[bool]error{false: ErrInvalidChange, true: nil} {
		s, leader, f := newIdleCluster(t, 3)
		leader.core.options.UncheckedRemovals = unchecked
		f[0].crash()
		s.run(3 * time.Second)
		if err := leader.tryChange(1, MemberChange{RemoveMember, f[1].id}); !errors.Is(err, want) {
			t.Errorf("unchecked is %t: got %v, want %v", unchecked, err, want)
		}
		s.run(100 * time.Millisecond)
		if removed := !leader.core.conf.isVoter(f[1].id); removed != unchecked {
			t.Errorf("unchecked is %t: the working voter was removed: %t", unchecked, removed)
		}
	}
}

func TestChangesThatRaftCanApply(t *testing.T) {
	t.Parallel()
	empty := &raftpb.ConfState{}
	single := &raftpb.ConfState{Voters: []uint64{1}}
	joint := &raftpb.ConfState{Voters: []uint64{1, 2}, VotersOutgoing: []uint64{1}}
	addOne := changeOf(raftpb.ConfChangeAddNode, 3)
	addTwo := changeOf(raftpb.ConfChangeAddNode, 4)
	addTwo.Changes = append(addTwo.Changes, addOne.Changes...)
	leaveJoint := &raftpb.ConfChangeV2{}
	for _, test := range []struct {
		name   string
		before *raftpb.ConfState
		change *raftpb.ConfChangeV2
		want   error
	}{
		{"add the first voter", empty, addOne, nil},
		{"add two first voters", empty, addTwo, ErrInvalidChange},
		{"add two more voters", single, addTwo, nil},
		{"remove the last voter", single, changeOf(raftpb.ConfChangeRemoveNode, 1), ErrInvalidChange},
		{"change a joint configuration", joint, addOne, ErrInvalidChange},
		{"leave a joint configuration", joint, leaveJoint, nil},
		{"leave a simple configuration", single, leaveJoint, ErrInvalidChange},
	} {
		if err := checkChange(test.before, test.change); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, err, test.want)
		}
	}
}
