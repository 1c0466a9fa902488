package autopilot

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// viewWithLearners has the voters 1 to 3 in the zones a to c, and learners in zone c.
func viewWithLearners(count int) View {
	v := View{Self: 1, Enabled: true, TargetVoters: 3, ContactTimeout: time.Second, DeadAfter: time.Minute, RemoveAfter: time.Hour}
	for i := range 3 + count {
		entry := kv.Member{ID: kv.MemberID(i + 1), Name: fmt.Sprint("n", i+1), Zone: string(rune('a' + min(i, 2))), Learner: i > 2}
		v.Members = append(v.Members, Member{Member: entry, CaughtUp: true})
	}
	return v
}

func TestStopKeepsTheShape(t *testing.T) {
	for name, c := range map[string]struct {
		edit  func(other, voter, learner *Member)
		moves bool
	}{
		"same zone":         {func(_, _, _ *Member) {}, true},
		"worse zone":        {func(_, _, l *Member) { l.Zone = "a" }, false},
		"majority at stake": {func(o, _, l *Member) { l.Zone, o.SilentFor = "a", 3*time.Second }, true},
		"distant":           {func(_, _, l *Member) { l.RoundTrip = 80 * time.Millisecond }, false},
		"distant, leaves":   {func(_, v, l *Member) { l.RoundTrip, v.Departure = 80*time.Millisecond, replica.Leaving }, true},
		"distant, needed":   {func(o, _, l *Member) { l.RoundTrip, o.SilentFor = 80*time.Millisecond, 3*time.Second }, true},
		"never votes":       {func(_, _, l *Member) { l.NeverVote = true }, false},
		"stops too":         {func(_, _, l *Member) { l.Departure = replica.Stopping }, false},
	} {
		v := viewWithLearners(1)
		v.Members[2].Departure = replica.Stopping
		c.edit(&v.Members[1], &v.Members[2], &v.Members[3])
		if a := Decide(v).Action; (a != nil) != c.moves || v.Needs(3) != c.moves {
			t.Errorf("%s: action %+v, needed: %v; want a handover: %v", name, a, v.Needs(3), c.moves)
		}
	}
}

func TestStoppedLearnersWaitForRemoveAfter(t *testing.T) {
	for absent, removed := range map[time.Duration]int{time.Minute: 0, time.Hour: 1} {
		v := viewWithLearners(1)
		m := &v.Members[3]
		m.Departure, m.SilentFor, m.AbsentFor = replica.Stopping, time.Minute, absent
		if a := cmp.Or(Decide(v).Action, &Action{}); len(a.Remove) != removed {
			t.Errorf("absent for %v: action %+v", absent, a)
		}
	}
}

func TestOldestOfTooManyDeadLearnersIsRemoved(t *testing.T) {
	for count, want := range map[int]string{maxDeadLearners: "none", maxDeadLearners + 1: "+[] -[9]"} {
		v := viewWithLearners(count + 1) // the first learner runs
		for i := range count {
			v.Members[4+i].SilentFor = time.Minute
		}
		v.find(9).AbsentFor = 2 * time.Minute
		if got := Decide(v).Action.String(); got != want {
			t.Errorf("%d dead learners: action %s, want %s", count, got, want)
		}
	}
}

func TestNewLeaderContinuesTheWaits(t *testing.T) {
	for _, id := range []kv.MemberID{3, 4} { // a voter and a learner
		for leadsFor, acts := range map[time.Duration]bool{9 * time.Second: false, 10 * time.Second: true} {
			v := viewWithLearners(1)
			v.find(id).SilentFor, v.find(id).AbsentFor = leadsFor, time.Hour
			if a := Decide(v).Action; (a != nil) != acts {
				t.Errorf("member %v, %v after the election: action %v, want one: %v", id, leadsFor, a, acts)
			}
		}
	}
}

func TestStoppingLeaderIgnoresThePause(t *testing.T) {
	v := viewWithLearners(1)
	v.Members[0].Departure, v.Members[3].Zone = replica.Stopping, "a"
	v.Members[1].Standing.Pause, v.Members[2].Standing.Pause = time.Minute, time.Minute
	if a := Decide(v).Action; a == nil || a.Leader != 2 {
		t.Errorf("action %+v, want a transfer to n2", a)
	}
	v.Members[2].Standing.Pause = 0
	if a := Decide(v).Action; a == nil || a.Leader != 3 {
		t.Errorf("action %+v, want a transfer to n3, which has no pause", a)
	}
}

func TestHeirNeedsNoLinkToVotersThatStop(t *testing.T) {
	m := machine.New(machine.Options{})
	defer m.Close()
	m.Bootstrap(1, []kv.Member{{ID: 1, Name: "n1"}, {ID: 2, Name: "n2"}, {ID: 3, Name: "n3", Learner: true}})
	for how, want := range map[replica.Departure]bool{replica.Staying: false, replica.Stopping: true} {
		others := []replica.Peer{{ID: 2, Departure: how}, {ID: 3, CaughtUp: true, Unlinked: []uint64{2}}}
		v := NewView(m, &replica.Peers{Self: replica.Peer{ID: 1}, List: others}, time.Second)
		if heir := v.find(3); heir.CaughtUp != want {
			t.Errorf("departure %v: %+v", how, heir)
		}
	}
}

func TestLateMessageDoesNotEndHandover(t *testing.T) {
	for silence, want := range map[time.Duration]bool{1500 * time.Millisecond: true, 2 * time.Second: false} {
		v := viewWithLearners(1)
		v.find(3).Departure, v.find(4).SilentFor = replica.Stopping, silence
		if got := v.Needs(3); got != want {
			t.Errorf("the heir is silent for %v: needed is %v, want %v", silence, got, want)
		}
	}
}
