package machine

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestMembers(t *testing.T) {
	m := newTestMachine(t)
	add := func(id kv.MemberID, addr string) any {
		return m.change(MemberChange{AddMember, kv.Member{ID: id, PeerAddrs: []string{addr}, Learner: true}})
	}
	wantError(t, "add member 2", add(2, "h2:1"), nil)
	wantError(t, "add an existing ID", add(2, "h3:1"), kv.ErrMemberExists)
	wantError(t, "add an existing address", add(3, "h2:1"), kv.ErrMemberExists)
	wantCode(t, "add ID 0", add(0, "h3:1"), kv.InvalidArgument)
	wantError(t, "promote a voter", m.change(MemberChange{PromoteMember, kv.Member{ID: 1}}), kv.ErrNotLearner)
	wantError(t, "remove an unknown member", m.change(MemberChange{RemoveMember, kv.Member{ID: 9}}), kv.ErrMemberNotFound)
	wantCode(t, "remove the last voter", m.change(MemberChange{RemoveMember, kv.Member{ID: 1}}), kv.FailedPrecondition)

	wantError(t, "valid and invalid change in one entry",
		m.change(MemberChange{PromoteMember, kv.Member{ID: 2}}, MemberChange{RemoveMember, kv.Member{ID: 9}}), kv.ErrMemberNotFound)
	wantEqual(t, "member 2 is still a learner", m.Members()[1].Learner, true)
	m.mustChange(MemberChange{PromoteMember, kv.Member{ID: 2}}, MemberChange{RemoveMember, kv.Member{ID: 1}})

	m.restart()
	wantEqual(t, "member 1 was removed", m.Removed(1), true)
	wantEqual(t, "member 2 was removed", m.Removed(2), false)
	wantError(t, "add a removed ID", add(1, "h1:1"), kv.ErrMemberExists)
}

func TestUpdateMember(t *testing.T) {
	m := newTestMachine(t)
	m.mustApply(EncodeUpdateMember(nil, kv.Member{ID: 1, Level: 2, Version: "1.2.3"}))
	m.mustApply(EncodeUpdateMember(nil, kv.Member{ID: 1, Name: "new", ClientAddrs: []string{"h1:2"}}))
	want := []kv.Member{{ID: 1, Name: "new", PeerAddrs: []string{"h1:1"}, ClientAddrs: []string{"h1:2"}, Level: 2, Version: "1.2.3"}}
	wantEqual(t, "members", m.Members(), want)
	wantError(t, "update an unknown member", m.apply(EncodeUpdateMember(nil, kv.Member{ID: 9})), kv.ErrMemberNotFound)
	wantCode(t, "long name", m.apply(EncodeUpdateMember(nil, kv.Member{ID: 1, Name: string(make([]byte, maxMemberBytes))})), kv.InvalidArgument)

	removal := append([]byte{byte(kindMembers), 0}, EncodeMembers(nil, MemberChange{RemoveMember, kv.Member{ID: 1}})...)
	wantCode(t, "removal by an ordinary command", m.apply(removal), kv.InvalidArgument)

	m.Members()[0].PeerAddrs[0] = "changed by the caller"
	wantEqual(t, "members after the caller changed its copy", m.Members(), want)

	m.index++
	wantEqual(t, "result of a configuration change without context", m.ApplyMembers(m.position(), nil), any(&kv.Header{Revision: 1, Time: 1}))
}

func TestSettings(t *testing.T) {
	m := newTestMachine(t)
	on, off, age, size, voters := true, false, time.Hour, int64(77), 5
	want := DefaultSettings()
	m.mustApply(EncodeSettings(nil, SettingsChange{LeaderReads: &on, Autopilot: &off}))
	want.LeaderReads, want.Autopilot = true, false
	wantEqual(t, "settings", m.Settings(), want)
	m.mustApply(EncodeSettings(nil, SettingsChange{Retention: &age, HistoryBytes: &size}))
	want.Retention, want.HistoryBytes = age, size
	m.mustApply(EncodeSettings(nil, SettingsChange{Voters: &voters, DeadAfter: &age}))
	want.Voters, want.DeadAfter = voters, age
	m.restart()
	wantEqual(t, "settings after a restart", m.Settings(), want)
}

// The facts about members that level 3 adds are rejected at lower levels, and a snapshot contains
// them.
func TestMembersAtLevel3(t *testing.T) {
	for _, level := range []uint32{HistoryLevel, Level3} {
		m := New(Options{})
		defer m.Close()
		m.SetInitialLevel(level)
		m.Bootstrap(1, []kv.Member{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}, {ID: 5, Learner: true}})
		index := uint64(1)
		applies := func(op MemberOp, member kv.Member) bool {
			index++
			_, failed := m.ApplyMembers(Position{Index: index, Term: 1}, EncodeMembers(nil, MemberChange{op, member})).(error)
			return !failed
		}
		for _, c := range []MemberChange{
			{DemoteMember, kv.Member{ID: 2, Demoted: true}}, {PlaceMember, kv.Member{ID: 5, Zone: "a", NeverVote: true}},
			{RemoveAbsentMember, kv.Member{ID: 3}},
		} {
			if got := applies(c.Op, c.Member); got != (level == Level3) {
				t.Errorf("level %d: change %+v is applied: %v", level, c, got)
			}
		}
		if !applies(RemoveMember, kv.Member{ID: 4}) {
			t.Fatalf("level %d: the removal has failed", level)
		}
		want := [2]Removal{NotRemoved, RemovedForUnknownCause}
		if level == Level3 {
			want = [2]Removal{RemovedWhileAbsent, RemovedPermanently}
			if applies(PromoteMember, kv.Member{ID: 2}) || applies(PromoteMember, kv.Member{ID: 5}) {
				t.Error("a member that is demoted or never votes was promoted")
			}
		}
		var snapshot bytes.Buffer
		write, release := m.Snapshot()
		defer release()
		restored := New(Options{})
		defer restored.Close()
		if err := errors.Join(write(&snapshot), restored.Restore(&snapshot)); err != nil {
			t.Fatal(err)
		}
		if got := [2]Removal{restored.RemovalOf(3), restored.RemovalOf(4)}; got != want || !reflect.DeepEqual(restored.Members(), m.Members()) {
			t.Errorf("level %d: removals %v and members %+v, want %v and %+v", level, got, restored.Members(), want, m.Members())
		}
	}
}
