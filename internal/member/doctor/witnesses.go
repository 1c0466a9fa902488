package doctor

import (
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// witnesses lists the members that have recorded the errors of a client. If only one member refuses
// a client, the cause can be in the settings of that member.
type witnesses map[sighting][]string

// sighting includes the advice, because members can refuse one client for different reasons.
type sighting struct {
	problem
	next     string
	hasEnded bool
}

func sightingOf(f kv.Finding) sighting {
	return sighting{problem: problemOf(f), next: f.Next, hasEnded: f.Ended != 0}
}

var clientKinds = []string{wiring.Refusals, wiring.ClientErrors, wiring.FailedRequests, wiring.StrayRequests, wiring.AbandonedRequests}

func (w witnesses) add(member string, recorded []kv.Finding) {
	for _, f := range recorded {
		if s := sightingOf(f); slices.Contains(clientKinds, f.Kind) && !slices.Contains(w[s], member) {
			w[s] = append(w[s], member)
		}
	}
}

// describe returns the problem of f with the members that have seen it.
func (w witnesses) describe(f kv.Finding) string {
	members := w[sightingOf(f)]
	if len(members) == 0 {
		return f.Problem
	}
	return f.Problem + " (seen at " + strings.Join(members, ", ") + ")"
}
