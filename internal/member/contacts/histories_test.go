package contacts

import (
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

func TestDecisionOfNeighbourCoversOnlyEarlierContacts(t *testing.T) {
	recoveries, members := []memberfile.Recovery{{ID: 9, Member: 4}}, map[kv.MemberID][]string{4: nil, 5: nil}
	h := NewHistories(
		HistoriesConfig{Member: 4, Interval: time.Hour, Save: func(memberfile.Branches) error { return nil }, Changed: func() {}},
		memberfile.Branches{Recoveries: recoveries, Others: []memberfile.Other{{Member: 1, Older: true, HadLeader: true}}})
	own := &Card{Member: 4, Members: members, Recoveries: recoveries}
	silentRound := func() *Conflict {
		h.observe(own, &Card{Member: 5, Members: members, Recoveries: recoveries, Decided: time.Minute})
		for range silentRounds {
			h.endRound(time.Now().Add(time.Second))
		}
		return h.Conflict()
	}
	if c := silentRound(); c != nil {
		t.Errorf("conflict after the decision: %+v, want none", c)
	}
	h.observe(own, &Card{Member: 1, Members: map[kv.MemberID][]string{1: nil}, Leader: true})
	if c := silentRound(); c == nil || !c.Reject {
		t.Errorf("conflict after a later contact: %+v, want rejected writes", c)
	}
}

func TestRejoinedMemberIsListedOnce(t *testing.T) {
	addrs := []string{"host:2380"}
	got := describeOthers([]memberfile.Other{{Member: 1, Name: "n2", Addrs: addrs}, {Member: 2, Name: "n2", Addrs: addrs}})
	if strings.Count(got, "n2") != 1 {
		t.Errorf("description %q, want n2 once", got)
	}
}

func TestOneMissedRoundDoesNotEndConflict(t *testing.T) {
	h := NewHistories(
		HistoriesConfig{Member: 4, Keep: true, Interval: time.Hour, Save: func(memberfile.Branches) error { return nil }, Changed: func() {}},
		memberfile.Branches{Keepable: true, Others: []memberfile.Other{{Member: 1, Older: true, HadLeader: true}}})
	for round := 1; round <= silentRounds; round++ {
		h.endRound(time.Now().Add(time.Second))
		if ended := h.Conflict() == nil; ended != (round == silentRounds) {
			t.Errorf("after %d silent rounds, the conflict has ended: %v", round, ended)
		}
	}
}
