package member

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/kv"
)

// TestChangeReadRules checks that a change affects only the rules that it contains, and no other
// settings.
func TestChangeReadRules(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	ctx := t.Context()
	autopilot := kv.Autopilot{Voters: 5, DeadAfter: time.Hour}
	checkErr(t, "set autopilot", n.SetAutopilot(ctx, autopilot), nil)
	checkErr(t, "change the history", n.ChangeReadRules(ctx, kv.ReadChange{History: new(time.Hour)}), nil)
	checkErr(t, "turn on leader reads", n.ChangeReadRules(ctx, kv.ReadChange{LeaderReads: new(true)}), nil)
	checkReadRules(t, n, kv.ReadRules{LeaderReads: true, History: time.Hour, HistoryBytes: 256 << 20})
	want := Settings{Retention: time.Hour, HistoryBytes: 256 << 20, LeaderReads: true, Voters: 5, DeadAfter: time.Hour}
	if diff := cmp.Diff(want, n.Settings()); diff != "" {
		t.Errorf("settings (-want +got):\n%s", diff)
	}
	if err := n.ChangeReadRules(ctx, kv.ReadChange{HistoryBytes: new(int64(-1))}); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("history of -1 bytes: %v, want code %v", err, kv.InvalidArgument)
	}
}

// TestReadRulesWithAutoCompaction checks that the history cannot be changed if the configuration of
// the member defines it.
func TestReadRulesWithAutoCompaction(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir(), AutoCompaction(Compaction{}))
	checkErr(t, "turn on leader reads", n.ChangeReadRules(t.Context(), kv.ReadChange{LeaderReads: new(true)}), nil)
	r, err := n.ReadRules(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if !r.LeaderReads {
		t.Error("leader reads are off, want on")
	}
	if r.History != kv.MaxTTL {
		t.Errorf("history %v, want %v", r.History, kv.MaxTTL)
	}
	if err := n.ChangeReadRules(t.Context(), kv.ReadChange{History: new(time.Hour)}); kv.CodeOf(err) != kv.FailedPrecondition {
		t.Errorf("change the history: %v, want code %v", err, kv.FailedPrecondition)
	}
}

func checkReadRules(t *testing.T, n *Node, want kv.ReadRules) {
	t.Helper()
	got, err := n.ReadRules(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("read rules (-want +got):\n%s", diff)
	}
}
