package doctor

import (
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// witnesses lists the members that have recorded the errors of a client. If only one member refuses
// a client, the cause can be in the settings of that member.
type witnesses map[sighting][]string

type sighting struct {
	problem  kinds.ID
	hasEnded bool
}

func sightingOf(f kv.Finding) sighting {
	return sighting{problem: diagnosis.IDOf(f), hasEnded: f.Ended != 0}
}

func (w witnesses) add(member string, recorded []kv.Finding) {
	for _, f := range recorded {
		if s := sightingOf(f); kinds.Has(f.Kind, kinds.PerReason) && !slices.Contains(w[s], member) {
			w[s] = append(w[s], member)
		}
	}
}

// explain adds the members that have seen the problem of f.
func (w witnesses) explain(f *kv.Finding) {
	if members := w[sightingOf(*f)]; len(members) > 0 {
		diagnosis.AddEvidence(f, "seen at %s", strings.Join(members, ", "))
	}
}
