package diagnosis_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/ranking"
	"github.com/concord-kv/concord/kv"
)

const now = 1_800_000_000_000

func TestSymptomsFollowTheirCause(t *testing.T) {
	ended := func(kind, subject string, minutesAgo int64) kv.Finding {
		began := now - minutesAgo*60_000
		return kv.Finding{Kind: kind, Subject: subject, Began: began, Ended: began + 20_000, Millis: 20_000}
	}
	current := func(kind, subject string) kv.Finding { return kv.NewFinding(kind, subject, "", "") }
	for want, all := range map[string][]kv.Finding{
		"[cpu >slow_link >slow_requests quota]": {
			current("slow_requests", ""), current("slow_link", "n1"), current("quota", "n1"), current("cpu", "n1"),
		},
		"[cpu slow_link]":        {current("cpu", "n1"), current("slow_link", "n2")},
		"[peer_port >no_report]": {current("no_report", "n2"), current("peer_port", "n2")},
		"[crash >member_down >leader]": {
			ended("leader", "n1", 60), ended("member_down", "n2", 60), ended("crash", "n2", 60),
		},
		"[member_down >slow_link >member_fault]": {current("slow_link", "n3"), current("member_fault", "n3"), current("member_down", "n3")},
		"[slow_link >member_fault member_down]":  {current("slow_link", "n3"), current("member_fault", "n3"), ended("member_down", "n3", 0)},
		"[disk_latency >member_fault]":           {current("member_fault", "n3"), current("disk_latency", "n3")},
		"[member_fault disk_latency]":            {current("member_fault", "n3"), ended("disk_latency", "n3", 0)},
		"[descriptors >disk_writes]":             {current("disk_writes", "n3"), current("descriptors", "n3")},
		"[leader cpu]":                           {current("cpu", "n3"), current("leader", "")},
		"[restarts >elections]":                  {current("elections", ""), current("restarts", "n3")},
		"[certificate_expired clock]":            {current("certificate_expired", "n3:a.pem"), current("clock", "n3")},
		"[crash member_down]":                    {ended("member_down", "n2", 300), ended("member_down", "n2", 60), ended("crash", "n2", 60)},
		"[member_down pause]":                    {ended("pause", "n2", 1), current("member_down", "n2")},
	} {
		var got []string
		for _, f := range ranking.Rank(all, nil, now) {
			if f.Symptom {
				f.Kind = ">" + f.Kind
			}
			got = append(got, f.Kind)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

// 'concord doctor' hides an info, so a warning below it would appear without its cause and advice.
func TestInfoExplainsNoWarning(t *testing.T) {
	const began, ended = now - 60_000, now - 40_000
	warning := kv.NewFinding(kinds.ClientPort, "n3", "", "")
	warning.Began, warning.Ended = began, ended
	for _, c := range []struct {
		infoEnded int64
		first     string
	}{{ended, kinds.ClientPort}, {0, kinds.MemberDown}} {
		restart := kv.Finding{Kind: kinds.MemberDown, Subject: "n3", Severity: kv.SeverityInfo, Began: began, Ended: c.infoEnded}
		got := ranking.Rank([]kv.Finding{restart, warning}, nil, now)
		if got[0].Kind != c.first || got[1].Symptom {
			t.Errorf("got %#v, want %s first, and no symptom", got, c.first)
		}
	}
}

func TestOldDeadLetterFollowsLiveProblem(t *testing.T) {
	for age, want := range map[time.Duration]string{time.Minute: "queue", 4 * time.Minute: "failed_requests"} {
		dead := kv.NewFinding("queue", "mails", "", "")
		dead.Began, dead.Millis = now-age.Milliseconds(), age.Milliseconds()
		measured := map[kinds.ID]bool{diagnosis.IDOf(dead): true}
		all := ranking.Rank([]kv.Finding{dead, kv.NewFinding("failed_requests", "web", "", "")}, measured, now)
		if all[0].Kind != want {
			t.Errorf("after %v: got %s first, want %s", age, all[0].Kind, want)
		}
	}
}

func TestLostMajorityNamesABlockedPort(t *testing.T) {
	all := []kv.Finding{kv.NewFinding(kinds.NoMajority, "", "lost", "start"), kv.NewFinding(kinds.Link, "n1", "n2 runs", "open")}
	if got := ranking.Rank(all, nil, now)[0]; got.Problem != "lost" || got.Evidence != "n2 runs" || got.Next != "open" {
		t.Errorf("got %#v", got)
	}
}

func TestEachReasonOfACallerIsAFinding(t *testing.T) {
	denied, full := kv.NewFinding(kinds.Refusals, "web", "", ""), kv.NewFinding(kinds.Refusals, "web", "", "")
	denied.Cause, full.Cause = "PERMISSION_DENIED", "QUOTA_EXCEEDED"
	if got := ranking.Rank([]kv.Finding{denied, full, denied}, nil, now); len(got) != 2 {
		t.Errorf("got %#v, want one finding for each reason", got)
	}
}
