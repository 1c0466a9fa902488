package contacts

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// The speed of an election must not decide which history remains.
func TestMajorityWithoutLeaderKeepsItsData(t *testing.T) {
	members := []kv.Member{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4, Learner: true}, {ID: 5, Learner: true}}
	card := func(id kv.MemberID) *Card {
		return &Card{Member: id, Members: map[kv.MemberID][]string{1: nil, 2: nil, 3: nil, 4: nil, 5: nil}}
	}
	recovered := &Card{
		Member: 4, Leader: true, Members: map[kv.MemberID][]string{4: nil}, Recoveries: []memberfile.Recovery{{ID: 9, Member: 4}},
	}
	for name, c := range map[string]struct {
		self, neighbour kv.MemberID
		want            bool
	}{
		"two of three voters": {1, 2, false},
		"voter and learner":   {1, 5, true},
		"learner and voter":   {5, 1, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := NewHistories(HistoriesConfig{
				Member: c.self, Interval: time.Second, Logger: slog.Default(), Changed: func() {},
				Save: func(memberfile.Branches) error { return nil }, HasWrites: func(memberfile.Recovery) bool { return false },
			}, memberfile.Branches{})
			superseded := false
			for range 3 * graceRounds {
				began := time.Now()
				h.observe(card(c.self), recovered)
				h.observe(card(c.self), card(c.neighbour))
				superseded = superseded || h.endRound(began, true, members)
				time.Sleep(time.Second)
			}
			if superseded != c.want {
				t.Errorf("%s: the member discards its data: got %t, want %t", name, superseded, c.want)
			}
		})
	}
}
