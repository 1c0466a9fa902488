package registry

import (
	"testing"

	"github.com/concord-kv/concord/kv"
)

// Few machines permit the 65,536 descriptors with which a server reaches the upper bound.
func TestNumberOfProbes(t *testing.T) {
	for descriptors, want := range map[int]int{0: 64, 65_535: 1023, 65_536: 1024, 1 << 20: 1024} {
		if got := maxProbes(descriptors); got != want {
			t.Errorf("%d descriptors: got %d checks at once, want %d", descriptors, got, want)
		}
	}
}

func TestIsStandby(t *testing.T) {
	for name, test := range map[string]struct {
		members []kv.Member
		want    bool
	}{
		"voter":              {[]kv.Member{{ID: 1}, {ID: 2}}, false},
		"ordinary learner":   {[]kv.Member{{ID: 1, Learner: true}, {ID: 2}}, false},
		"standby":            {[]kv.Member{{ID: 1, Learner: true, NeverVote: true}, {ID: 2}}, true},
		"before a demotion":  {[]kv.Member{{ID: 1, NeverVote: true}, {ID: 2}}, true},
		"after a failover":   {[]kv.Member{{ID: 1, NeverVote: true}, {ID: 2, Learner: true}}, false},
		"before it is added": {[]kv.Member{{ID: 2}}, true},
	} {
		if got := isStandby(test.members, kv.MemberID(1).String()); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
