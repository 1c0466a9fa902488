package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/concord-kv/concord/client"
)

// healthyStatus returns the status of a cluster of healthy voters with the given feature levels.
func healthyStatus(levels ...uint32) *client.ClusterStatus {
	s := &client.ClusterStatus{Leader: "1", Term: 7, Health: client.ClusterHealth{Serving: true, Survives: (len(levels) - 1) / 2}}
	for i, level := range levels {
		s.Members = append(s.Members, client.MemberStatus{
			Member: client.MemberInfo{ID: fmt.Sprint(i + 1), Name: fmt.Sprint("n", i+1)}, FeatureLevel: level,
			Answered: true, Connected: true, Report: &client.MemberReport{Term: 7, Version: "0.8.0"},
		})
	}
	return s
}

func TestUpgradeCanReplace(t *testing.T) {
	type status = client.ClusterStatus
	addLearner := func(name string) func(*status) {
		return func(s *status) {
			s.Members = append(s.Members, client.MemberStatus{Member: client.MemberInfo{ID: "6", Name: name, Learner: true}})
		}
	}
	for name, c := range map[string]struct {
		change func(*status)
		want   string
	}{
		"healthy":               {func(*status) {}, ""},
		"small lag":             {func(s *status) { s.Members[1].LagEntries, s.Members[1].LagMillis = 40, 100 }, ""},
		"minor condition":       {func(s *status) { s.Members[1].Wrong = []client.MemberProblem{{Reason: "slow disk", Minor: true}} }, ""},
		"quota":                 {func(s *status) { s.Alarms = []client.ClusterAlarm{{Member: "2", Type: "NOSPACE"}} }, ""},
		"learner never started": {addLearner(""), ""},
		"stopped learner":       {addLearner("n6"), ""},
		"silent learner":        {func(s *status) { addLearner("n6")(s); s.Members[5].Connected = true }, "n6 does not respond"},
		"no leader":             {func(s *status) { s.Health.Serving = false }, "the cluster has no leader"},
		"one of five is down":   {func(s *status) { s.Members[4].Report, s.Health.Survives = nil, 1 }, "n5 does not respond"},
		"not connected":         {func(s *status) { s.Members[1].Connected = false }, "n2 is not connected to the leader"},
		"old term":              {func(s *status) { s.Members[1].Term = 6 }, "n2 is not connected to the leader"},
		"many entries behind":   {func(s *status) { s.Members[1].LagEntries = 1001 }, ""},
		"does not keep up":      {func(s *status) { s.Members[1].Fault = "applies too late" }, "n2 applies too late"},
		"full disk":             {func(s *status) { s.Members[1].Disk.Full = true }, "n2 has a full disk"},
		"different data":        {func(s *status) { s.Alarms = []client.ClusterAlarm{{Member: "2", Type: "CORRUPT"}} }, "n2 has the alarm CORRUPT"},
		"not ready":             {func(s *status) { s.Members[1].Wrong = []client.MemberProblem{{Reason: "no leader is known"}} }, "n2 is not ready: no leader is known"},
		"two voters":            {func(s *status) { *s = *healthyStatus(1, 1) }, "a cluster with fewer than three voters rejects requests while a voter restarts"},
		"voter before learner": {func(s *status) {
			s.Members[0].Learner, s.Members[0].Term, s.Members[1].Report = true, 6, nil
		}, "n2 does not respond"},
	} {
		s := healthyStatus(1, 1, 1, 1, 1)
		c.change(s)
		if got := adviseUpgrade(s, 1); got.Reason != c.want || got.CanReplace != (c.want == "") {
			t.Errorf("%s: got can_replace %v with the reason %q, want the reason %q", name, got.CanReplace, got.Reason, c.want)
		}
	}
}

func TestUpgradeReversible(t *testing.T) {
	for _, c := range []struct {
		members          []uint32
		cluster, program uint32
		want             string
	}{
		{[]uint32{5, 5, 5}, 1, 5, "can be undone: the feature level becomes 5, which the members support"},
		{[]uint32{5, 5, 5}, 5, 5, "can be undone: the feature level remains 5\n"},
		{[]uint32{6, 5, 6}, 5, 6, "can be undone: the feature level remains 5\n"},
		{[]uint32{6, 6, 6}, 5, 6, "level --raise"},
		{[]uint32{6, 6, 6}, 6, 5, "this program cannot run a member: it supports feature level 5, but the members have level 6"},
	} {
		var out strings.Builder
		s := healthyStatus(c.members...)
		s.Members[0].Report.ClusterLevel = c.cluster
		a := adviseUpgrade(s, c.program)
		if err := a.print(&out); err != nil || !a.Reversible || !strings.Contains(out.String(), c.want) {
			t.Errorf("%+v: got reversible %v, error %v and %q", c, a.Reversible, err, &out)
		}
	}
}

func TestUpgradeFromEarlierReleaseIsNotRolling(t *testing.T) {
	s := healthyStatus(5, 5, 5)
	s.Members[1].Version = "0.7.0"
	a := adviseUpgrade(s, 5)
	if a.CanReplace || a.Reversible || !strings.Contains(a.Reason, "member n2 runs version 0.7.0") {
		t.Errorf("got %+v, want a refusal that names n2", a)
	}
}

func TestHasOtherVersion(t *testing.T) {
	s := &client.ClusterStatus{Members: []client.MemberStatus{{Report: &client.MemberReport{Version: "0.2.0"}, FeatureLevel: 1}, {}}}
	if hasOtherVersion(s, "0.2.0") || !hasOtherVersion(s, "0.3.0") {
		t.Error("only a member that reports another version must count as an upgrade")
	}
}
