//go:build unix

package cluster

import (
	"context"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

// Each fault must make the other members elect a new leader, and the old leader must return
// afterwards.
func TestClusterFaults(t *testing.T) {
	need.Long(t)
	ctx := t.Context()
	c := NewFor(t, Config{Size: 3, Proxy: true, Flags: []string{"--dns-addr", "off"}})
	must(t, c.Start(ctx))
	var writes Writes
	Until(t, "a write", func(ctx context.Context) error { return writes.Put(ctx, c.Client) })
	leader, err := c.Leader(ctx)
	must(t, err)
	awaitSuccessor := func(old *Member) *Member {
		t.Helper()
		next, err := Leader(ctx, c.Client, startTimeout, c.Others(old))
		must(t, err)
		return next
	}

	must(t, leader.Pause())
	second := awaitSuccessor(leader)
	must(t, leader.Resume())
	must(t, c.WaitReady(ctx, leader))

	must(t, c.Cut(ctx, second, Both))
	third := awaitSuccessor(second)
	c.Heal()
	must(t, c.WaitReady(ctx, second))

	third.Kill()
	awaitSuccessor(third)
	must(t, c.Start(ctx))
	must(t, writes.Check(ctx, c.Client))
	must(t, c.Terminate())
}

func TestStartReportsEndedMember(t *testing.T) {
	c := NewFor(t, Config{Program: "sh", Size: 1})
	c.Members[0].Args = []string{"-c", "echo unknown flag; exit 2"}
	if err := c.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "unknown flag") {
		t.Errorf("Start returned %v, want an error with the output of the member", err)
	}
}
