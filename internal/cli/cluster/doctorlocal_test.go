package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/daemon/startnote"
	"github.com/concord-kv/concord/kv"
)

func TestFailedStartExplainsOnlyItsMember(t *testing.T) {
	for _, variable := range []string{"HOME", "XDG_CACHE_HOME", "LocalAppData"} {
		t.Setenv(variable, t.TempDir())
	}
	explains := func(n startnote.Note, member string) bool {
		findings := []kv.Finding{{Kind: "member_down", Subject: member}}
		addFailedStart(findings, n)
		return strings.Contains(findings[0].Problem, "no secret")
	}
	startnote.Write("n3", t.TempDir(), "no secret")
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

func TestNoStartIsAdvisedDuringAConflict(t *testing.T) {
	findings := []kv.Finding{{Kind: "cluster_conflict"}, {Kind: "member_down", Subject: "n3", Next: "select the data"}}
	addFailedStart(findings, startnote.Note{Member: "n3", Cause: "no secret", Time: time.Now()})
	if next := findings[1].Next; next != "select the data" {
		t.Errorf("got %q", next)
	}
}
