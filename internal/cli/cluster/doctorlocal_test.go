package cluster

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/diagnosis/startnote"
	"github.com/concord-kv/concord/kv"
)

func TestFailedStartExplainsOnlyItsMember(t *testing.T) {
	for _, variable := range []string{"HOME", "XDG_CACHE_HOME", "LocalAppData"} {
		t.Setenv(variable, t.TempDir())
	}
	explains := func(n startnote.Note, member string) bool {
		findings := []kv.Finding{{Kind: "member_down", Member: member}}
		addFailedStart(absenceOf(findings, n.Member), n)
		return strings.Contains(findings[0].Evidence, "no secret")
	}
	startnote.Write("n3", t.TempDir(), "", "no secret")
	startnote.Succeed("n2")
	note := startnote.Latest()
	if !explains(note, "n3") || explains(note, "n2") {
		t.Errorf("%+v must explain only n3", note)
	}
	note.Time = note.Time.Add(-48 * time.Hour)
	if explains(note, "n3") {
		t.Error("an old note explains the absence")
	}
	startnote.Succeed("n3")
	if explains(startnote.Latest(), "n3") {
		t.Error("the note has survived a successful start")
	}
}

func TestCommandsForAStartKeepTheirCondition(t *testing.T) {
	for _, kind := range []string{"member_down", "member_failed"} {
		f := kv.Finding{Kind: kind, Next: "start n3 again"}
		addEvidence(&f, startnote.Evidence{Next: "unless it was stopped on purpose, start it", Commands: []string{"sudo systemctl unmask concord"}})
		if f.Command == "" || !strings.Contains(f.Next, "unless it was stopped on purpose") {
			t.Errorf("%s: got the advice %q with the command %q", kind, f.Next, f.Command)
		}
	}
}

func TestFailedStartWithoutNameExplainsOnlyALocalCluster(t *testing.T) {
	note := startnote.Note{Cause: "a typo", Time: time.Now(), ClientAddr: ":2379"}
	for endpoint, want := range map[string]bool{"127.0.0.1:2379": true, "127.0.0.1:3379": false, "192.0.2.1:2379": false} {
		findings := []kv.Finding{{Kind: "peer_port", Member: "n3", Next: "open the port"}}
		explainByFailedStart(t.Context(), findings, note, []string{endpoint})
		if explains := findings[0].Next != "open the port"; explains != want {
			t.Errorf("for %s: got %+v", endpoint, findings[0])
		}
	}
}

func TestNoStartIsAdvisedDuringAConflict(t *testing.T) {
	findings := []kv.Finding{{Kind: "cluster_conflict"}, {Kind: "member_down", Member: "n3", Next: "select the data"}}
	addFailedStart(absenceOf(findings, "n3"), startnote.Note{Member: "n3", Cause: "no secret", Time: time.Now()})
	if next := findings[1].Next; next != "select the data" {
		t.Errorf("got %q", next)
	}
}

func TestCautionPrecedesTheAdviceInAnOutage(t *testing.T) {
	d := kv.Diagnosis{Findings: []kv.Finding{{Kind: "no_majority", Next: "start n2 again"}, {Kind: "member_failed", Subject: "n3"}}}
	for serving, want := range map[bool]int{false: 1, true: 0} {
		d.Serving = serving
		var out strings.Builder
		if err := printFindings(&out, &d, false); err != nil {
			t.Fatal(err)
		}
		before, after, _ := strings.Cut(out.String(), "next: ")
		if strings.Count(before, replacedCaution) != want || strings.Contains(after, replacedCaution) {
			t.Errorf("serving %v: want %d cautions, before the first advice:\n%s", serving, want, &out)
		}
	}
}

func TestFailedStartExplainsOnlyItsCluster(t *testing.T) {
	for _, variable := range []string{"HOME", "XDG_CACHE_HOME", "LocalAppData"} {
		t.Setenv(variable, t.TempDir())
	}
	startnote.Write("", t.TempDir(), "0.0.0.0:2379", "a typo")
	for endpoint, want := range map[string]bool{"https://127.0.0.1:2379": true, "127.0.0.1:3379": false, "192.0.2.1:2379": false} {
		err := explainUnreachable(t.Context(), client.ErrUnreachable, []string{endpoint}, io.Discard)
		if strings.Contains(err.Error(), "a typo") != want {
			t.Errorf("for %s: got %v", endpoint, err)
		}
	}
}
