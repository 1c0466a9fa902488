package member_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

// putAfter advances the cluster time by d, and writes a key.
func putAfter(t *testing.T, c *concordtest.Cluster, d time.Duration) kv.PutResult {
	t.Helper()
	c.Advance(d)
	res, err := c.Node(c.Leader()).Put(t.Context(), "k", "v")
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// A member cannot know how long it was stopped.
func TestRevisionAtAfterRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 1)
		putAfter(t, c, time.Minute)
		last := putAfter(t, c, time.Minute)
		c.Kill(0)
		c.Restart(0)
		c.WaitReady()
		now := putAfter(t, c, time.Minute)
		revisionAt := c.Node(0).Capabilities().RevisionAt
		for at, want := range map[kv.Time]kv.Revision{last.Time - 30_000: 0, now.Time - 30_000: last.Revision, now.Time: now.Revision} {
			if got := revisionAt(at); got != want {
				t.Errorf("%d ms ago: got revision %d, want %d", now.Time-at, got, want)
			}
		}
	})
}

// A running member measures how long the cluster time has stopped before an election.
func TestRevisionAtAfterElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 3)
		leader, next := c.Node(c.Leader()), c.Node((c.Leader()+1)%3)
		first := putAfter(t, c, time.Minute)
		last := putAfter(t, c, time.Minute)
		time.Sleep(time.Second)
		idle := time.Now()
		time.Sleep(time.Second)
		if err := leader.Admin().MoveLeader(t.Context(), next.Status().Member); err != nil {
			t.Fatal(err)
		}
		c.WaitReady()
		now, err := leader.Put(t.Context(), "k", "v")
		if err != nil {
			t.Fatal(err)
		}
		ago := kv.Time(time.Since(idle).Milliseconds())
		for ago, want := range map[kv.Time]kv.Revision{ago: last.Revision, ago + 30_000: first.Revision} {
			if got := leader.Capabilities().RevisionAt(now.Time - ago); got != want {
				t.Errorf("%d ms ago: got revision %d, want %d", ago, got, want)
			}
		}
	})
}
