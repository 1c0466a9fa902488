package doctor

import (
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// addOwnEvidence completes a current finding with what only its member knows. responses has an
// entry for each member, which can be nil.
func addOwnEvidence(f *kv.Finding, members []kv.MemberOverview, responses []*Response) {
	name, _, _ := strings.Cut(f.Subject, ":") // a file can follow the name
	for i, r := range responses {
		if r == nil || members[i].Label() != name || f.Ended != 0 {
			continue
		}
		switch {
		case f.Kind == "client_port" && len(r.ListensAt) > 0:
			explainListeners(f, members[i].Member, r.ListensAt)
		case f.Kind == "empty_start" && r.Directory != nil:
			r.Directory.explainEmptyStart(f)
		case f.Kind == "certificate_expired":
			explainExpiry(f, r.History.Findings)
		}
		return
	}
}

// explainExpiry adds why a member has not loaded its renewed certificate.
func explainExpiry(f *kv.Finding, own []episode) {
	if i := slices.IndexFunc(own, func(e episode) bool { return e.Kind == "reload" && e.Ended == 0 }); i >= 0 {
		f.Problem += "; " + own[i].Problem
		f.Next = own[i].Next + "; if the certificate is still expired, " + f.Next
	}
}
