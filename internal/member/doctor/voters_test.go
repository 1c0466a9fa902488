package doctor

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestMissingVoteIsExplained(t *testing.T) {
	for want, m := range map[string]kv.Member{
		"never-vote":       {Name: "n3", Learner: true, NeverVote: true},
		"demoted":          {Name: "n3", Learner: true, Demoted: true},
		"autopilot is off": {Name: "n3", Learner: true},
	} {
		if got, _ := promotionObstacle([]kv.Member{{Name: "n1"}, m}, false); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
