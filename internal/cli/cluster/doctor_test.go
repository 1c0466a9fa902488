package cluster

import (
	"regexp"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestSymptomsArePrintedBelowTheirCause(t *testing.T) {
	var out strings.Builder
	err := printFindings(&out, &kv.Diagnosis{Summary: "fine", Serving: true, Findings: []kv.Finding{
		{Severity: "critical", Problem: "crashed", Next: "read the log", Began: 1000, Ended: 90_000, Count: 5},
		{Severity: "critical", Problem: "absent", Next: "check the link", Began: 1000, Ended: 80_000, Count: 2, Millis: 46_000, Symptom: true},
	}})
	want := `^critical: crashed\n  ended: .*; 5 times\n  next: read the log\n  symptom: absent\n    ended: .*; 2 times, 46s in total\nnow: fine\n$`
	if err != nil || !regexp.MustCompile(want).MatchString(out.String()) {
		t.Errorf("got the error %v and:\n%s", err, &out)
	}
}

func TestOnlyEqualFindingsAreFolded(t *testing.T) {
	var out strings.Builder
	err := printFindings(&out, &kv.Diagnosis{Summary: "fine", Serving: true, Findings: []kv.Finding{
		kv.NewFinding("disk_low", "n1", "n1 has 9 MiB", "enlarge n1"),
		kv.NewFinding("disk_low", "n2", "n2 has 1 MiB", "enlarge n2"),
		kv.NewFinding("disk_low", "n3", "n3 has 9 MiB", "enlarge n3"),
		kv.NewFinding("disk_low", "n4", "n4 has 9 MiB", "wait"),
	}})
	want := `warning: n1 has 9 MiB
  next: enlarge n1
  likewise n3
warning: n2 has 1 MiB
  next: enlarge n2
warning: n4 has 9 MiB
  next: wait
now: fine
`
	if err != nil || out.String() != want {
		t.Errorf("got the error %v and:\n%s", err, &out)
	}
}
