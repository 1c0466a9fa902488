package autopilot

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestDecideWithDemotions(t *testing.T) {
	for _, test := range []struct {
		targetVoters        int
		leaderZone, cluster string
		action, explanation string // +promote ~demote -remove >leader
	}{
		// Outages.
		{3, "", "v1 v2 v3:1m l4", "+[4] ~[3]", ""},
		{3, "", "v1 v2 v3:1m? l4", "+[4] -[3]", ""},
		{3, "", "v1 v2 v3:2m l4=n3:2s l5", "+[5] -[3]", ""},
		{3, "", "v1 v2 v3:1m l4!never l5!demoted", "", "there is no learner"},
		{3, "", "v1 v2 v3 l4:59m", "", "it is a learner, and is removed after 1h"},
		{3, "", "v1 v2 v3 l4:1h", "-[4]", ""},
		{3, "", "v1 v2 v3 l4:2h!demoted", "", "an operator has demoted it"},
		{3, "", "v1 v2 v3 l4:1m l5=n4", "-[4]", ""},
		// Zones.
		{3, "", "v1@a v2@b v3@c:1m l4@a l5@c", "+[5] ~[3]", ""},
		{3, "", "v1 v2 v3:1m l4~120ms l5~1ms", "+[5] ~[3]", ""},
		{3, "", "v1@a l2@a l3@b l4@b l5@c", "+[3 5]", ""},
		{3, "", "v1@a v2@a v3@b l4@b l5@c", "+[5] ~[2]", "to spread the voters"},
		{3, "", "v1@a v2@a v3@b l4@c#", "", "when it has responded for 10s"},
		{3, "", "v1@a v2@a v3@b l4@b l5@c!never", "", ""},
		{3, "", "v1@a v2@a v3@b:5s l4@c", "", "after 1m, a learner can replace it"},
		// Votes.
		{3, "", "v1@a v2@a v3@b v4@b v5@c", "~[2 3]", "has 5 voters and needs 3"},
		{3, "", "v1 v2 v3 v4 v5:5s", "~[5 2]", ""},
		{3, "", "v1 v2 v3 v4", "~[3]", ""}, // n2 was promoted last
		{3, "", "v1 v2 l3!demoted", "", "start another member"},
		{3, "", "v1 v2 v3!never l4", "+[4] ~[3]", ""},
		{3, "", "v1 v2 v3!never", "", "should never vote"},
		{3, "", "v1!never v2~90ms v3 l4", ">3", ""},
		// The leader zone.
		{3, "b", "v1@a v2@b v3@c", ">2", ""},
		{3, "a", "v1@a v2@b v3@c", "", ""},
		{3, "b", "v1@a v2@b!slow v3@c", "", "because of its disk"},
		{3, "b", "v1@a v2@b# v3@c", "", "when it has responded for 10s"},
		{3, "d", "v1@a v2@b v3@c l4@d", "+[4] ~[3]", ""},
		{3, "d", "v1@a v2@b v3@c", "", "no voter of that zone responds"},
	} {
		v := parseView(t, test.targetVoters, test.cluster)
		v.RemoveAfter, v.LeaderZone = time.Hour, test.leaderZone
		if test.cluster == "v1 v2 v3 v4" || test.leaderZone == "d" {
			v.LastPromoted = 2
		}
		d, got := Decide(v), ""
		if a := d.Action; a != nil {
			got = fmt.Sprintf("+%d ~%d -%d >%d", a.Promote, a.Demote, a.Remove, a.Leader)
			got = strings.Join(strings.Fields(strings.NewReplacer("+[]", "", "~[]", "", "-[]", "", ">0", "").Replace(got)), " ")
		}
		if explanation := strings.Join(d.Explanation, "; "); got != test.action || !strings.Contains(explanation, test.explanation) {
			t.Errorf("%q: action %q with %q, want %q with %q", test.cluster, got, explanation, test.action, test.explanation)
		}
	}
}

func TestRank(t *testing.T) {
	v := parseView(t, 3, "v1@a v2@a~1ms v3@b~2ms v4@c~120ms v5@c!never")
	if v.Rank(2) != v.Rank(3) || v.Rank(3) >= v.Rank(4) || v.Rank(4) >= v.Rank(5) {
		t.Errorf("ranks %d, %d, %d and %d, want two equal ones and then rising ones", v.Rank(2), v.Rank(3), v.Rank(4), v.Rank(5))
	}
	v.LeaderZone = "c"
	if v.Rank(4) >= v.Rank(2) {
		t.Errorf("rank %d in the leader zone, want less than %d", v.Rank(4), v.Rank(2))
	}
}

func TestPauseDelaysTheLeaderZone(t *testing.T) {
	v := parseView(t, 3, "v1@a v2@b v3@b")
	v.LeaderZone = "b"
	v.Members[1].Standing.Pause = 39500 * time.Millisecond
	if a := Decide(v).Action; a == nil || a.Leader != 3 {
		t.Errorf("action %+v, want a transfer to n3", a)
	}
	v.Members[2].Zone = "c"
	if d := Decide(v); d.Action != nil || !strings.Contains(strings.Join(d.Explanation, "; "), "must wait for another 40s") {
		t.Errorf("decision %+v, want an explanation of the pause", d)
	}
}
