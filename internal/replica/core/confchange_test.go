package core

import (
	"errors"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/replica/detector"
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

func (s *solo) requestMembers(id uint64, members ...MemberChange) {
	s.input(Input{Kind: InputConfChange, ID: id, Change: &ConfChange{Members: members}})
}

// changeOutcome requests a change, waits longer than its test entry may take, and returns the error
// of the response.
func (s *solo) changeOutcome(change ConfChange, each ...func()) error {
	s.t.Helper()
	before := s.conf.index
	s.input(Input{Kind: InputConfChange, ID: 1, Change: &change})
	s.run(2500*time.Millisecond, each...)
	responses, applied := s.output.Responses, s.conf.index > before
	if len(responses)+int(oneIf(applied)) != 1 || len(s.conf.local) != 0 {
		s.t.Fatalf("applied: %t, responses: %+v, waiting requests: %d; want one outcome", applied, responses, len(s.conf.local))
	}
	if applied {
		return nil
	}
	return responses[0].Err
}

func TestLeaderChecksTheRequestedChange(t *testing.T) {
	t.Parallel()
	const term = 2
	for name, test := range map[string]struct {
		change ConfChange
		want   error
	}{
		"unknown kind":   {ConfChange{Members: []MemberChange{{RemoveMember + 1, 9}}}, ErrInvalidChange},
		"ID 0":           {ConfChange{Members: []MemberChange{{AddLearner, raft.None}}}, ErrInvalidChange},
		"reserved ID":    {ConfChange{Members: []MemberChange{{AddLearner, raft.LocalApplyThread}}}, ErrInvalidChange},
		"only a context": {ConfChange{Context: []byte("address")}, nil},
		"current term":   {ConfChange{Members: []MemberChange{{AddLearner, 9}}, Term: term}, nil},
		"earlier term":   {ConfChange{Members: []MemberChange{{AddLearner, 9}}, Term: term - 1}, ErrNotLeader},
		"new voter":      {ConfChange{Members: []MemberChange{{AddVoter, 9}}}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			if err := newSoloLeader(t, 1, 0, Options{}).changeOutcome(test.change); !errors.Is(err, test.want) {
				t.Errorf("got %v, want %v", err, test.want)
			}
		})
	}
}

func TestRemovalNeedsWorkingMajority(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		before func(s *solo, removed, remaining *playedPeer)
		want   error
	}{
		"the removed voter is silent": {func(s *solo, removed, _ *playedPeer) {
			removed.silent = true
			s.run(3 * time.Second)
		}, nil},
		"the remaining voter has just stopped storing": {func(s *solo, _, remaining *playedPeer) {
			s.stopStoring(remaining)
		}, ErrChangePending},
		"the remaining voter has a fault": {func(s *solo, _, remaining *playedPeer) {
			remaining.condition.Fault = detector.FaultFull
			s.run(time.Second)
		}, ErrChangePending},
		"only the faulty removed voter still stores": {func(s *solo, removed, remaining *playedPeer) {
			removed.condition.Fault = detector.FaultFull
			remaining.silent = true
			s.run(4 * time.Second)
		}, ErrInvalidChange},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSoloLeader(t, 3, 0, Options{})
			test.before(s, s.played[0], s.played[1])
			if err := s.changeOutcome(ConfChange{Members: []MemberChange{{RemoveMember, s.played[0].id}}}); !errors.Is(err, test.want) {
				t.Errorf("got %v, want %v", err, test.want)
			}
		})
	}
}

func TestChangeIsConfirmedWhileLaterEntriesWait(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	s.syncTime = 300 * time.Millisecond
	if err := s.changeOutcome(ConfChange{Members: []MemberChange{{RemoveMember, s.played[0].id}}}, s.appendEmptyEntry); err != nil {
		t.Error(err)
	}
}

func TestPromotionNeedsWorkingLearner(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		departure               detector.Departure
		stopsStoring, unchecked bool
		want                    error
	}{
		"working":              {},
		"stopping":             {departure: detector.Stopping, want: ErrLearnerNotReady},
		"stopping, unchecked":  {departure: detector.Stopping, unchecked: true},
		"just stopped storing": {stopsStoring: true, want: ErrChangePending},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSoloLeader(t, 1, 1, Options{UncheckedRemovals: test.unchecked})
			learner := s.played[0]
			learner.condition.Departure = test.departure
			s.run(time.Second)
			if test.stopsStoring {
				s.stopStoring(learner)
			}
			if err := s.changeOutcome(ConfChange{Members: []MemberChange{{AddVoter, learner.id}}}); !errors.Is(err, test.want) {
				t.Errorf("got %v, want %v", err, test.want)
			}
		})
	}
}

func TestChangesThatKeepTheVoters(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	for _, change := range []*raftpb.ConfChangeV2{changeOf(raftpb.ConfChangeAddNode, 2), changeOf(raftpb.ConfChangeRemoveNode, 9)} {
		if voters, takesVote := c.votersAfter(change); takesVote || !slices.Equal(voters, []uint64{1, 2, 3}) {
			t.Errorf("%v: the voters are %v, and one loses its vote: %t", change, voters, takesVote)
		}
	}
}

func TestUnconfirmedChangeFailsWithTheTerm(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	s.requestMembers(1, MemberChange{RemoveMember, s.played[0].id})
	s.leadNextTerm()
	s.requireResponses("in the next term", Response{Kind: ResponseConfChange, ID: 1, Err: ErrNotLeader})
}

func TestLeaderTakesCommandsAgainIfItsRemovalIsRejected(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	before := s.conf.lastChange
	removal := ConfChange{Members: []MemberChange{{RemoveMember, s.id}}, Context: []byte("reject")}
	s.input(Input{Kind: InputConfChange, ID: 1, Change: &removal})
	for _, p := range s.played {
		p.storesUpTo = s.writes.lastIndex // the test entry
	}
	s.run(time.Second)
	if s.conf.lastChange == before || s.ReadyForGroup(1, 10) {
		t.Error("the leader has not appended its removal, or takes commands after it")
	}
	s.played[0].storesUpTo = noIndex
	s.run(time.Second)
	if !s.isLeader() || !s.ReadyForGroup(1, 10) {
		t.Error("the leader takes no commands after the state machine has rejected its removal")
	}
}

func TestChangeThroughFollower(t *testing.T) {
	t.Parallel()
	s, leader, f := newIdleCluster(t, 3)
	if err := f[0].tryChange(1<<32, MemberChange{AddLearner, f[1].id}); err != nil {
		t.Fatal(err)
	}
	s.runUntil("the change is applied", func() bool { return !leader.core.conf.isVoter(f[1].id) })
}

func TestChangeWithoutLeaderFailsAtOnce(t *testing.T) {
	t.Parallel()
	m := newSimulation(t, 1, 3, Options{}).members[0]
	if err := m.tryChange(1, MemberChange{AddLearner, 2}); !errors.Is(err, ErrNoLeader) {
		t.Errorf("got %v, want %v", err, ErrNoLeader)
	}
}

func TestFollowerLearnsWhyItsChangeWasRejected(t *testing.T) {
	t.Parallel()
	_, m, f := newIdleCluster(t, 3)
	leader, follower := newSolo(m), newSolo(f[0])
	leader.requestMembers(1, MemberChange{RemoveMember, f[1].id})
	follower.requestMembers(1, MemberChange{AddLearner, 9})
	for _, message := range follower.output.Messages {
		if message.To == leader.id {
			leader.hear(follower.id, message.Payload)
		}
	}
	for _, message := range leader.output.Messages {
		if message.To == follower.id {
			follower.hear(leader.id, message.Payload)
		}
	}
	leader.requireResponses("on the leader")
	follower.requireResponses("on the follower", Response{Kind: ResponseConfChange, ID: 1, Err: ErrChangePending})
}

func TestRejectionFailsOnlyTheWaitingChange(t *testing.T) {
	t.Parallel()
	s, leader, _ := newSoloFollower(t)
	s.requestMembers(1, MemberChange{AddLearner, 9})
	reject := func(incarnation uint64, reason uint8) {
		s.hear(leader, changeRejectedMessage{term: s.state.Term, incarnation: incarnation, id: 1, reason: reason}.encode())
	}
	reject(s.incarnation+1, defaultReason)
	s.requireResponses("after a rejection for another process")
	reject(s.incarnation, 0)
	reject(s.incarnation, uint8(len(changeErrors)))
	s.requireResponses("after unknown reasons")
	if got := s.output.Rejected; len(got) != 2 {
		t.Errorf("the invalid messages are %v, want the two unknown reasons", got)
	}
	reject(s.incarnation, defaultReason)
	reject(s.incarnation, defaultReason)
	s.requireResponses("after a rejection and its copy", Response{Kind: ResponseConfChange, ID: 1, Err: ErrInvalidChange})
}

func TestLostChangeFailsOnceInTheNextTerm(t *testing.T) {
	t.Parallel()
	s, leader, third := newSoloFollower(t)
	s.requestMembers(1, MemberChange{AddLearner, 9})
	applyEntry := func(from, term uint64) {
		m := appendMessage(lastEntry(t, s.Core), term, nil)
		m.Commit = m.Entries[0].Index
		s.hearRaft(from, m)
	}
	term := s.state.Term
	applyEntry(leader, term)
	s.requireResponses("in the term of the request")
	applyEntry(third, term+1)
	applyEntry(third, term+1)
	s.requireResponses("in the next term", Response{Kind: ResponseConfChange, ID: 1, Err: ErrLeaderChanged})
}

func TestLeaderAppendsNoInvalidOrOutdatedChange(t *testing.T) {
	t.Parallel()
	explicit := changeOf(raftpb.ConfChangeAddLearnerNode, 9)
	explicit.Transition = raftpb.ConfChangeTransitionJointExplicit.Enum()
	for name, test := range map[string]struct {
		change   *raftpb.ConfChangeV2
		outdated bool
	}{
		"no members":       {change: &raftpb.ConfChangeV2{}},
		"stays joint":      {change: explicit},
		"reserved ID":      {change: changeOf(raftpb.ConfChangeAddLearnerNode, raft.LocalAppendThread)},
		"for earlier term": {change: changeOf(raftpb.ConfChangeAddLearnerNode, 9), outdated: true},
	} {
		s := newSoloLeader(t, 3, 0, Options{})
		data, err := proto.Marshal(test.change)
		if err != nil {
			t.Fatal(err)
		}
		last := s.writes.lastIndex
		s.hear(s.played[0].id, changeMessage{term: s.state.Term - uint64(oneIf(test.outdated)), id: 1, change: data}.encode())
		if invalid := len(s.output.Rejected) > 0; invalid == test.outdated || s.writes.lastIndex != last {
			t.Errorf("%s: the leader has appended %d entries, and reports an invalid message: %t", name, s.writes.lastIndex-last, invalid)
		}
	}
}

func TestLearnerThatLagsCanBeRemoved(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 1, 1, Options{})
	s.played[0].silent = true
	s.run(3 * time.Second)
	if err := s.changeOutcome(ConfChange{Members: []MemberChange{{RemoveMember, s.played[0].id}}}); err != nil {
		t.Error(err)
	}
}

func TestLeaderReportsThatChangeMustWait(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(*solo){
		"uncommitted change": func(s *solo) { s.requestMembers(1, MemberChange{AddLearner, 8}) },
		"transfer":           func(s *solo) { s.input(Input{Kind: InputTransferLeader}) },
		"joint configuration": func(s *solo) { // whose end raft has not yet proposed
			s.conf.set(&raftpb.ConfState{Voters: s.conf.members, VotersOutgoing: s.conf.members})
		},
	} {
		s := newSoloLeader(t, 3, 0, Options{})
		begin(s)
		if !s.Peers().ChangePending {
			t.Errorf("%s: the leader reports no pending change", name)
		}
		s.requestMembers(2, MemberChange{AddLearner, 9})
		s.requireResponses(name, Response{Kind: ResponseConfChange, ID: 2, Err: ErrChangePending})
	}
}

// raft reports no error, but appends an empty entry.
func TestChangeThatRaftRefusesFails(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 3, 0, Options{})
	s.requestMembers(1, MemberChange{AddLearner, 8})
	s.conf.lastChange = 0 // only raft knows of the first change
	s.requestMembers(2, MemberChange{AddLearner, 9})
	s.requireResponses("after the refusal", Response{Kind: ResponseConfChange, ID: 2, Err: ErrChangePending})
}
