package member

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

// failingConditions maps the name of each failing condition of a member to its reason. It ignores the disk latency,
// which depends on the other load of the disk.
func failingConditions(n *Node) map[string]string {
	out := map[string]string{}
	for _, c := range n.Conditions() {
		if c.Reason != "" && c.Name != "disk_latency" {
			out[c.Name] = c.Reason
		}
	}
	return out
}

// TestConditions checks the conditions of a member with a leader, without a leader, and with a leader again.
func TestConditions(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 3)
	c.openAll()
	var names []string
	validName := regexp.MustCompile(`^[a-z]+(_[a-z]+)*$`)
	for _, condition := range c.nodes[0].Conditions() {
		names = append(names, condition.Name)
		if !validName.MatchString(condition.Name) {
			t.Errorf("condition name %q does not match %v", condition.Name, validName)
		}
		if strings.HasSuffix(condition.Next, ".") {
			t.Errorf("condition %s: next step %q ends with a period", condition.Name, condition.Next)
		}
	}
	for _, want := range []string{"leader", "caught_up", "disk_writes", "disk_space", "memory", "disk_latency"} {
		if !slices.Contains(names, want) {
			t.Errorf("conditions %q do not contain %q", names, want)
		}
	}
	poll.Until(t, "no condition fails", func() bool { return len(failingConditions(c.nodes[0])) == 0 })
	c.close(1)
	c.close(2)
	noLeader := regexp.MustCompile(`^no leader for [0-9]+m?s; 0 of 2 other members are connected; missing: n[0-9], n[0-9]$`)
	poll.Until(t, "the condition leader fails", func() bool { return noLeader.MatchString(failingConditions(c.nodes[0])["leader"]) })
	c.start(1)
	poll.Until(t, "no condition fails after a member has returned", func() bool { return len(failingConditions(c.nodes[0])) == 0 })
}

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
