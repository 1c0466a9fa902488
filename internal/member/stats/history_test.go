package stats

import (
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// TestHistory records half an hour, with one log entry and one log write per sample. The writes
// take 8 s until two minutes before the end, then 1 ms.
func TestHistory(t *testing.T) {
	const samples, fast = 18_000, 1200
	var h History
	var writes kv.DurationRecorder
	start := time.Now()
	now := start
	if up := h.Uptime(now); up != 0 {
		t.Errorf("uptime without samples: %v, want 0", up)
	}
	if commits := h.Commits(now); len(commits) != 0 {
		t.Errorf("commits without samples: %v, want none", commits)
	}
	for i := range samples {
		now = start.Add(time.Duration(i) * SampleInterval)
		took := time.Millisecond
		if i < samples-fast {
			took = 8 * time.Second
		}
		writes.Add(took)
		h.Record(now, kv.Index(i), true, &writes)
	}
	if up := h.Uptime(now); up != now.Sub(start) {
		t.Errorf("uptime: %v, want %v", up, now.Sub(start))
	}
	commits := h.Commits(now)
	if !slices.IsSortedFunc(commits, func(a, b CommitSample) int { return int(b.Ago - a.Ago) }) {
		t.Errorf("commits are not sorted: %v", commits)
	}
	for _, c := range []struct {
		lag      kv.Index
		want     time.Duration // the result may be smaller by at most one interval
		interval time.Duration
	}{{0, 0, 0}, {1, 0, SampleInterval}, {20, 2 * time.Second, SampleInterval}, {600, time.Minute, oldInterval}, {5000, 500 * time.Second, oldInterval}, {17_000, 10 * time.Minute, oldInterval}} {
		if got := Delay(commits, samples-1-c.lag); got > c.want || got < c.want-c.interval {
			t.Errorf("delay at %d entries: %v, want %v", c.lag, got, c.want)
		}
	}
	recent := h.RecentWrites(&writes, LastMinute)
	if n := recent.Count(); n < 500 || n > 700 {
		t.Errorf("%d writes in the last minute, want about 600", n)
	}
	if p99 := recent.Quantile(0.99); p99 > time.Millisecond {
		t.Errorf("p99 of the last minute: %v, want 1ms", p99)
	}
	recent = h.RecentWrites(&writes, LastTwentySeconds)
	if n := recent.Count(); n < 100 || n > 200 {
		t.Errorf("%d writes in the last 10 to 20 seconds, want 100 to 200", n)
	}
	allocs := testing.AllocsPerRun(100, func() {
		now = now.Add(oldInterval)
		h.Record(now, 1, true, &writes)
	})
	if allocs != 0 {
		t.Errorf("%v allocations per sample, want 0", allocs)
	}
}

// TestRecentWritesAfterStart checks that a member that has run for three seconds returns all
// writes.
func TestRecentWritesAfterStart(t *testing.T) {
	var h History
	var writes kv.DurationRecorder
	now := time.Now()
	for range 30 {
		writes.Add(time.Millisecond)
		h.Record(now, 1, true, &writes)
		now = now.Add(SampleInterval)
	}
	recent := h.RecentWrites(&writes, LastMinute)
	if n := recent.Count(); n != 30 {
		t.Errorf("%d writes, want 30", n)
	}
}

func TestLeaderlessFor(t *testing.T) {
	var h History
	var writes kv.DurationRecorder
	now := time.Now()
	if d := h.LeaderlessFor(now); d != 0 {
		t.Errorf("without samples: %v, want 0", d)
	}
	for i, hasLeader := range []bool{false, false, true, false, false} {
		h.Record(now.Add(time.Duration(i)*time.Second), 1, hasLeader, &writes)
	}
	if d := h.LeaderlessFor(now.Add(5 * time.Second)); d != 2*time.Second {
		t.Errorf("leaderless for %v, want 2s", d)
	}
}
