package wire

import (
	"net/http"
	"strings"
	"time"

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

// SettingFindings reports backup problems, and settings whose values differ between members.
func SettingFindings(o *kv.Overview) (all []kv.Finding) {
	all = newerBackups(o)
	for _, note := range backupNotes(fromBackups(o, time.Now()), o) {
		problem, next, _ := strings.Cut(note, "; ")
		subject, _, _ := strings.Cut(problem, ":")
		all = append(all, kv.NewFinding("backups", subject, problem, next))
	}
	return append(all, differences(o)...)
}
