package doctor

import (
	"slices"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// addOwnEvidence completes a current finding with what only its member knows. responses has an
// entry for each member, which can be nil.
func addOwnEvidence(f *kv.Finding, members []kv.MemberOverview, responses []*Response) {
	for i, r := range responses {
		if r == nil || members[i].Label() != f.Member || f.Ended != 0 {
			continue
		}
		switch {
		case f.Kind == kinds.ClientPort && len(r.ListensAt) > 0:
			explainListeners(f, members[i].Member, r.ListensAt)
		case f.Kind == kinds.EmptyStart && r.Directory != nil:
			r.Directory.explainEmptyStart(f)
		case f.Kind == kinds.CertificateExpired:
			explainExpiry(f, r.History.Findings)
		}
		return
	}
}

// explainExpiry adds why a member has not loaded its renewed certificate.
func explainExpiry(f *kv.Finding, own []episode) {
	if i := slices.IndexFunc(own, func(e episode) bool { return e.Kind == kinds.Reload && e.Ended == 0 }); i >= 0 {
		diagnosis.AddEvidence(f, "%s", own[i].Problem)
		diagnosis.Advise(f, own[i].Next)
	}
}
