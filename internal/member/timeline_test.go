package member

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// putAfter advances the cluster time of the leader n by d, and writes a key.
func putAfter(t *testing.T, n *Node, d time.Duration) kv.PutResult {
	t.Helper()
	if err := (hooks{n}).AdvanceTo(t.Context(), n.replica.Leadership().Time+d.Milliseconds()); err != nil {
		t.Fatal(err)
	}
	res, err := n.Put(t.Context(), "k", "v")
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// A member cannot know how long it was stopped.
func TestRevisionAtAfterRestart(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 1)
	c.open(0)
	putAfter(t, c.nodes[0], time.Minute)
	last := putAfter(t, c.nodes[0], time.Minute)
	c.close(0)
	c.open(0)
	now := putAfter(t, c.nodes[0], time.Minute)
	revisionAt := c.nodes[0].Capabilities().RevisionAt
	for at, want := range map[kv.Time]kv.Revision{last.Time - 30_000: 0, now.Time - 30_000: last.Revision, now.Time: now.Revision} {
		if got := revisionAt(at); got != want {
			t.Errorf("%d ms ago: got revision %d, want %d", now.Time-at, got, want)
		}
	}
}

// A running member measures how long the cluster time has stopped before an election.
func TestRevisionAtAfterElection(t *testing.T) {
	t.Parallel()
	nodes := openCluster(t, 3)
	var leader, next *Node
	for _, n := range nodes {
		if s := n.Status(); s.Leader == s.Member {
			leader = n
		} else {
			next = n
		}
	}
	first := putAfter(t, leader, time.Minute)
	last := putAfter(t, leader, time.Minute)
	time.Sleep(time.Second)
	idle := time.Now()
	time.Sleep(time.Second)
	if err := leader.MoveLeader(t.Context(), next.id); err != nil {
		t.Fatal(err)
	}
	if err := leader.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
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
}
