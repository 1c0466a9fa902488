package pages

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// TestNotReadyDuringShutdown checks that /readyz fails while the server stops.
func TestNotReadyDuringShutdown(t *testing.T) {
	r := NewReadiness(Member{Store: kvtest.NewModel(kv.Limits{}), Cluster: leaderCluster{}})
	if list, ready := runChecks(t.Context(), r.ready); !ready {
		t.Error(list)
	}
	r.stopping.Store(true)
	if list, ready := runChecks(t.Context(), r.ready); ready || !strings.Contains(list, "[-]running failed: this member is shutting down\n") {
		t.Error(list)
	}
}

type leaderCluster struct{ kv.Cluster }

func (leaderCluster) Status() kv.Status { return kv.Status{Member: 1, Leader: 1} }

type learnerCluster struct{ kv.Cluster }

func (learnerCluster) Status() kv.Status {
	return kv.Status{Member: 2, Leader: 1, Role: kv.LearnerRole}
}

func TestLearnerIsReadyExceptWithRulesOfEtcd(t *testing.T) {
	for want, rules := range map[bool]func() (bool, int){true: nil, false: func() (bool, int) { return true, 1 }} {
		r := NewReadiness(Member{Store: kvtest.NewModel(kv.Limits{}), Cluster: learnerCluster{}, Caps: kv.Capabilities{MemberRules: rules}})
		if list, ready := runChecks(t.Context(), r.ready); ready != want {
			t.Errorf("ready: %v, want %v\n%s", ready, want, list)
		}
	}
}
