package reports

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/kv"
)

// TestDiskLatencyCondition checks that the condition fails only if many log writes are slow.
func TestDiskLatencyCondition(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		fast, slow int // numbers of log writes
		want       bool
	}{{0, 0, false}, {100, 0, false}, {99, 1, false}, {0, 4, false}, {0, 5, true}, {100, 5, false}, {80, 20, true}} {
		var writes kv.DurationRecorder
		for range c.fast {
			writes.Add(time.Millisecond)
		}
		for range c.slow {
			writes.Add(400 * time.Millisecond)
		}
		got := diskLatencyCondition(writes.Load())
		if fails := strings.HasPrefix(got.Reason, "the disk is slow: one of ten log writes takes longer than "); fails != c.want {
			t.Errorf("%d fast and %d slow writes: reason %q, want a slow disk: %t", c.fast, c.slow, got.Reason, c.want)
		}
		if !got.Minor {
			t.Errorf("%d fast and %d slow writes: the condition is not minor", c.fast, c.slow)
		}
	}
}

// TestLagCondition checks the condition of a member that has not applied all committed entries.
func TestLagCondition(t *testing.T) {
	t.Parallel()
	commits := []stats.CommitSample{{Index: 10, Ago: 3 * time.Second}, {Index: 20, Ago: 2 * time.Second}, {Index: 30, Ago: time.Millisecond}}
	for _, c := range []struct {
		applied, committed kv.Index
		want               string
	}{
		{30, 30, ""}, {25, 30, ""}, {15, 30, "catching up: 15 entries behind, for 2s"}, {5, 30, "catching up: 25 entries behind, for 3s"},
	} {
		if got := lagCondition(commits, c.applied, c.committed).Reason; got != c.want {
			t.Errorf("%d of %d entries applied: reason %q, want %q", c.applied, c.committed, got, c.want)
		}
	}
}

// TestNewOverview checks how the reports of several members are combined. One report contains an
// old term, and two members do not respond.
func TestNewOverview(t *testing.T) {
	t.Parallel()
	members := []kv.Member{{ID: 1, Name: "n2"}, {ID: 2, Name: "n1"}, {ID: 3}, {ID: 4, Name: "n0"}}
	report := func(s kv.Status, peers ...kv.PeerReport) statusResult {
		return statusResult{status: &memberStatus{
			Report:  kv.MemberReport{Status: s, Peers: peers},
			Commits: []stats.CommitSample{{Index: 10, Ago: 30 * time.Second}, {Index: 20, Ago: 3 * time.Second}, {Index: 30}},
		}}
	}
	o := newOverview(members, []statusResult{
		report(kv.Status{Member: 1, Leader: 9, Term: 4, Applied: 15, Committed: 15}, kv.PeerReport{Member: 4, Silent: 5 * time.Second}), // old term
		report(kv.Status{Member: 2, Leader: 2, Term: 5, Applied: 30, Committed: 30}, kv.PeerReport{Member: 1, Connected: true, RoundTrip: 7}, kv.PeerReport{Member: 4, Silent: 4 * time.Second}, kv.PeerReport{Member: 3, Connected: true}),
		{err: net.ErrClosed},
		{err: net.ErrClosed},
	})
	if o.Leader != 2 || o.Term != 5 {
		t.Errorf("leader %v in term %d, want 2 in term 5", o.Leader, o.Term)
	}
	type row struct {
		Label             string
		Report, Err       bool
		Connected         bool
		Silent, RoundTrip time.Duration
		Lag               uint64
		Behind            time.Duration
	}
	var got []row
	for _, m := range o.Members {
		got = append(got, row{m.Label(), m.Report != nil, m.Err != "", m.Connected, m.Silent, m.RoundTrip, uint64(m.Lag), m.Behind})
	}
	want := []row{
		{Label: "3", Err: true, Connected: true},
		{Label: "n0", Err: true, Silent: 4 * time.Second},
		{Label: "n1", Report: true, Connected: true},
		{Label: "n2", Report: true, Connected: true, RoundTrip: 7, Lag: 15, Behind: 3 * time.Second},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("members (-want +got):\n%s", diff)
	}
	o = newOverview(members, make([]statusResult, 4))
	if o.Leader != 0 {
		t.Errorf("leader %v without reports, want 0", o.Leader)
	}
	if r := o.Members[0].Report; r != nil {
		t.Errorf("report %+v, want none", r)
	}
}
