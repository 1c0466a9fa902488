package detector

import (
	"testing"
	"time"
)

// The last voter receives a slow message from one leader after another, and none of them commits.
func TestLeadersAreTriedWhileMajorityRemains(t *testing.T) {
	t.Parallel()
	for voters, want := range map[uint64]uint64{3: 1, 5: 2, 7: 3} {
		n := newDetectorNetwork(voters)
		d := n.member(voters)
		givesUp := func(leader uint64) bool {
			d.Receiving = func(from uint64) bool { return from == leader }
			defer func() { d.Receiving = nil }()
			// The network keeps the reports fresh, and its facts must not reach the excuse.
			var e excuse
			for range 30 {
				d.self.excuse = excuse{}
				n.run(detectorStep)
				d.self.excuse = e
				d.checkExcuse(OwnFacts{Leader: leader})
				e = d.self.excuse
			}
			d.checkExcuse(OwnFacts{}) // the leader has stepped down
			return e.ended
		}
		for leader := uint64(1); leader <= want+1; leader++ {
			if got := givesUp(leader); got != (leader <= want) {
				t.Errorf("%d voters: leader %d is given up: %t, want the first %d", voters, leader, got, want)
			}
		}
		n.now += int64(blameMemory * time.Second)
		n.run(3 * time.Second)
		if !givesUp(want + 1) {
			t.Errorf("%d voters: no leader is given up after the blame has ended", voters)
		}
	}
}
