package cluster

import (
	"regexp"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/released"
	"github.com/concord-kv/concord/kv"
)

func TestSymptomsArePrintedBelowTheirCause(t *testing.T) {
	var out strings.Builder
	err := printFindings(&out, &kv.Diagnosis{Summary: "fine", Serving: true, Findings: []kv.Finding{
		{Severity: "critical", Problem: "crashed", Next: "read the log", Began: 1000, Ended: 90_000, Count: 5},
		{Severity: "critical", Problem: "absent", Next: "check the link", Began: 1000, Ended: 80_000, Count: 2, Millis: 46_000, Symptom: true},
	}}, false)
	want := `^critical: crashed\n  ended: .*; 5 times\n  next: read the log\n  symptom: absent\n    ended: .*; 2 times, 46s in total\nnow: fine\n$`
	if err != nil || !regexp.MustCompile(want).MatchString(out.String()) {
		t.Errorf("got the error %v and:\n%s", err, &out)
	}
}

func TestInfoIsPrintedOnlyOnRequest(t *testing.T) {
	f := kv.NewFinding(kinds.Deletion, "web", "web has deleted keys", "restore them")
	f.Evidence, f.Command = "one\ntwo \x1b[8m", "concord undo 7"
	for all, want := range map[bool]string{
		false: "not shown: 1 finding of the severity info (see --all)\nno problem found: fine\n",
		true: "info: web has deleted keys\n  evidence: one\n  evidence: two \\x1b[8m\n  next: restore them\n    concord undo 7\n" +
			"no problem found: fine\n",
	} {
		var out strings.Builder
		err := printFindings(&out, &kv.Diagnosis{Summary: "fine", Serving: true, Findings: released.Write([]kv.Finding{f})}, all)
		if err != nil || out.String() != want {
			t.Errorf("got the error %v and:\n%s\nwant:\n%s", err, &out, want)
		}
	}
}

func TestRestartingVoterIsNotCalledNoProblem(t *testing.T) {
	var out strings.Builder
	stopped := kv.Finding{Kind: kinds.MemberDown, Severity: kv.SeverityInfo, Problem: "n3 has stopped"}
	err := printFindings(&out, &kv.Diagnosis{Summary: "2 of 3 voters", Serving: true, Findings: []kv.Finding{stopped}}, false)
	if want := "info: n3 has stopped\nnow: 2 of 3 voters\n"; err != nil || out.String() != want {
		t.Errorf("got the error %v and:\n%s", err, &out)
	}
}
