package machine

import (
	"bytes"
	"errors"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// newLevel2Machine returns a machine whose program supports level 2. Alarm commands need this
// level.
func newLevel2Machine(t *testing.T) *testMachine {
	m := newTestMachine(t)
	levels := kindLevels
	levels[kindAlarm] = 2
	m.options.ProgramLevel, m.kindLevels = 2, &levels
	return m
}

func (m *testMachine) reportLevel(id kv.MemberID, level uint32) any {
	return m.apply(EncodeUpdateMember(nil, kv.Member{ID: id, Name: "n", Level: level, Version: "1.2.3"}))
}

func (m *testMachine) raiseLevel(level uint32) {
	m.apply(EncodeSettings(nil, SettingsChange{Level: &level}))
}

func (m *testMachine) atLevel(level uint32) *testMachine {
	m.reportLevel(1, level)
	m.raiseLevel(level)
	return m
}

func (m *testMachine) atLevel3() *testMachine { return m.atLevel(Level3) }

func TestCheckProposableWaitsForAllMembers(t *testing.T) {
	m := newLevel2Machine(t)
	m.mustChange(MemberChange{AddMember, kv.Member{ID: 2, Name: "old", PeerAddrs: []string{"h2:1"}, Level: 1, Version: "1.1.0"}})
	m.mustChange(MemberChange{AddMember, kv.Member{ID: 3, PeerAddrs: []string{"h3:1"}, Learner: true}}) // never started
	alarm := EncodeAlarm(nil, kv.Alarm{Member: 1, Type: 1}, true)
	wantError(t, "members 1 and 2 have level 1", m.CheckProposable(alarm), kv.ErrUnsupported)
	wantError(t, "upgrade of member 1", m.reportLevel(1, 2), nil)
	m.raiseLevel(2)
	wantEqual(t, "cluster level while member 2 has level 1", m.ClusterLevel(), 1)
	wantError(t, "member 2 has level 1", m.CheckProposable(alarm), kv.ErrUnsupported)
	wantError(t, "upgrade of member 2", m.reportLevel(2, 2), nil)
	wantEqual(t, "lowest level", m.LowestMemberLevel(), 2)

	m.raiseLevel(7)
	wantEqual(t, "cluster level, limited by the members", m.ClusterLevel(), 2)
	wantError(t, "all members have level 2", m.CheckProposable(alarm), nil)
	m.raiseLevel(1)
	wantEqual(t, "cluster level, which cannot decrease", m.ClusterLevel(), 2)
	m.mustApply(alarm)
	wantError(t, "unknown kind", m.CheckProposable([]byte{250, 0}), kv.ErrUnsupported)
}

func TestProgramBelowClusterLevelIsRejected(t *testing.T) {
	m := newLevel2Machine(t)
	m.reportLevel(1, 2)
	m.raiseLevel(2)
	wantCode(t, "old program joins", m.change(MemberChange{AddMember, kv.Member{ID: 2, Name: "old", Level: 1, Learner: true}}), kv.Unsupported)
	wantCode(t, "member starts an old program", m.reportLevel(1, 1), kv.Unsupported)

	old := New(Options{ProgramLevel: 1})
	defer old.Close()
	var level *LevelError
	if err := old.Restore(bytes.NewReader(snapshotOf(t, m.Machine))); !errors.As(err, &level) || !errors.Is(err, kv.ErrUnsupported) {
		t.Fatalf("restore by an old program: got error %v, want a *LevelError that wraps ErrUnsupported", err)
	}
	wantEqual(t, "restore by an old program", *level, LevelError{Cluster: 2, Program: 1})

	m = newLevel2Machine(t)
	m.reportLevel(1, 2)
	m.options.ProgramLevel = 1
	if r, ok := recovered(func() { m.raiseLevel(2) }).(*LevelError); !ok || *r != (LevelError{Cluster: 2, Program: 1}) {
		t.Errorf("old program applies a higher cluster level: got panic value %v, want a *LevelError", r)
	}
}

// A member that lost its data rejoins as a learner with its old name and address. The old
// identity remains a voter until the new one replaces it.
func TestRejoinWithSameAddress(t *testing.T) {
	m := newTestMachine(t)
	member := func(id kv.MemberID, name string, learner bool) kv.Member {
		return kv.Member{ID: id, Name: name, PeerAddrs: []string{"h2:1"}, Learner: learner}
	}
	m.mustChange(MemberChange{AddMember, member(2, "b", false)})
	wantError(t, "second voter", m.change(MemberChange{AddMember, member(3, "b", false)}), kv.ErrMemberExists)
	wantError(t, "learner with another name", m.change(MemberChange{AddMember, member(3, "c", true)}), kv.ErrMemberExists)
	wantError(t, "learner without name", m.change(MemberChange{AddMember, member(3, "", true)}), kv.ErrMemberExists)
	m.mustChange(MemberChange{AddMember, member(3, "b", true)})
	wantError(t, "second learner", m.change(MemberChange{AddMember, member(4, "b", true)}), kv.ErrMemberExists)
	wantError(t, "promotion beside the old voter", m.change(MemberChange{PromoteMember, kv.Member{ID: 3}}), kv.ErrMemberExists)
	wantError(t, "new name", m.apply(EncodeUpdateMember(nil, kv.Member{ID: 3, Name: "c"})), kv.ErrMemberExists)
	wantError(t, "update without a change", m.apply(EncodeUpdateMember(nil, member(3, "b", true))), nil)

	// The member loses its data again before the learner has caught up.
	m.mustChange(MemberChange{RemoveMember, kv.Member{ID: 3}}, MemberChange{AddMember, member(4, "b", true)})
	m.mustChange(MemberChange{PromoteMember, kv.Member{ID: 4}}, MemberChange{RemoveMember, kv.Member{ID: 2}})
	wantEqual(t, "member after the replacement", m.Members()[1:], []kv.Member{member(4, "b", false)})
}

func TestVoterTarget(t *testing.T) {
	for size, want := range map[int]int{0: 3, 1: 3, 4: 3, 5: 5, 8: 5} {
		m := New(Options{})
		m.Bootstrap(1, make([]kv.Member, size))
		if got := m.VoterTarget(); got != want {
			t.Errorf("voter target of a cluster with initially %d members: got %d, want %d", size, got, want)
		}
		m.Close()
	}
	m := newTestMachine(t)
	seven := 7
	m.mustApply(EncodeSettings(nil, SettingsChange{Voters: &seven}))
	m.restart()
	wantEqual(t, "voter target with the setting 7", m.VoterTarget(), 7)
}
