package reports

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

func TestFailuresOfRemovedMembersAreForgotten(t *testing.T) {
	m := machine.New(machine.Options{})
	defer m.Close()
	m.Bootstrap(1, []kv.Member{{ID: 1}, {ID: 2}, {ID: 3}})
	rep := &Reporter{host: Host{Machine: m}}
	rep.RecordFailure(1, "disk")
	rep.RecordFailure(2, "disk")
	removal := machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: 1}}
	m.ApplyMembers(machine.Position{Index: 2, Term: 1}, machine.EncodeMembers(nil, removal))
	rep.RecordFailure(3, "disk")
	for id, want := range map[kv.MemberID]bool{1: false, 2: true, 3: true} {
		if _, got := rep.failures.Load(id); got != want {
			t.Errorf("the failure of member %v is stored: got %t, want %t", id, got, want)
		}
	}
}

func TestEmptyStartOutlastsTheReplacementOfItsMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := machine.New(machine.Options{})
		defer m.Close()
		m.Bootstrap(1, []kv.Member{{ID: 1}, {ID: 2}, {ID: 3}})
		rep := &Reporter{host: Host{Machine: m}}
		rep.RecordEmptyStart(kv.Member{ID: 1, Name: "n1"})
		removal := machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: 1}}
		m.ApplyMembers(machine.Position{Index: 2, Term: 1}, machine.EncodeMembers(nil, removal))
		for _, want := range []int{1, 0} {
			time.Sleep(EmptyStartMemory / 2)
			rep.EmptyStarts(time.Second)
			if got := rep.EmptyStarts(EmptyStartMemory); len(got) != want {
				t.Errorf("got %v, want %d names", got, want)
			}
		}
	})
}
