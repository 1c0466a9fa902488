package doctor

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/diagnosis/cause"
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

func TestMissingVoterMayBeARejectedProcess(t *testing.T) {
	for other, want := range map[kv.Finding]bool{
		{Kind: "stranger", Problem: "another secret"}:                         true,
		{Kind: "stray_requests", Problem: "no member", Cause: cause.NoMember}: true,
		{Kind: "stray_requests", Problem: "an unknown path"}:                  false,
		{Kind: "voters", Problem: "it is not accepted as a member"}:           false,
	} {
		var got kv.Finding
		addRejectedProcess(&got, []kv.Finding{other})
		if strings.Contains(got.Evidence, other.Problem) != want {
			t.Errorf("with %q: got %q", other, got)
		}
	}
}
