package wire

import (
	"net/http"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// GetDiagnosis is the endpoint of 'concord doctor'.
var GetDiagnosis = Endpoint[None, kv.Diagnosis]{
	Method: http.MethodGet, Path: "/v1/cluster/diagnosis", Right: kv.ReadTelemetry,
	Params: []Param{
		{Name: "since", Example: "12h", Description: "Add the events, the slow requests and the ended findings of this time."},
		{Name: "keys", Schema: Flag, Description: "Sample the most used keys for three seconds."},
		{Name: "files", Schema: Flag, Description: "Add settings, metrics and profiles."},
	},
	Summary:     "List the problems of the cluster, the worst first.",
	Description: "The member asks all other members. It does not need a quorum.",
}

// StartingPrefix begins the message with which a starting member refuses a request, and precedes
// what the member waits for. It is part of the protocol, because the HTTP error has no own reason.
const StartingPrefix = "the member does not serve requests yet: "

// SettingFindings reports backup problems, and settings whose values differ between members.
func SettingFindings(o *kv.Overview) (all []kv.Finding) {
	all = newerBackups(o)
	backups := fromBackups(o, time.Now())
	if stored := storedSchedule(o); backups == nil && stored.Version > 0 && stored.Destination == "" {
		all = append(all, kv.NewFinding(kinds.BackupsOff, "", "scheduled backups were turned off",
			"if that was not meant to last, set the backup schedule again"))
	}
	for _, note := range backupNotes(backups, o) {
		problem, next, _ := strings.Cut(note, "; ")
		subject, _, _ := strings.Cut(problem, ":")
		// Uploads and the tests of all members fail for the same cause, so it is one finding.
		f := kv.NewFinding(kinds.Backups, subject, problem, next)
		if fault, remedy := cause.OfStorage(note); fault != "" {
			f = kv.NewFinding(kinds.Backups, fault, fault, remedy)
			diagnosis.AddEvidence(&f, "%s", note)
		}
		all = append(all, f)
	}
	return append(all, differences(o)...)
}
