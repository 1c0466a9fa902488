package member_test

import (
	"context"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// TestWatchAfterInstalledSnapshot checks that a watch receives all events although its member was
// disconnected and then received the state as a snapshot of another member.
func TestWatchAfterInstalledSnapshot(t *testing.T) {
	installed := make(chan struct{}, 10)
	c := concordtest.Start(t, 3, concord.SnapshotEvery(4<<10), concord.Observe(observe.Observer{Snapshot: func(e observe.Snapshot) {
		if e.Kind == observe.SnapshotInstalled {
			installed <- struct{}{}
		}
	}}))
	leader := c.Leader()
	disconnected, other := (leader+1)%3, (leader+2)%3
	batches, ended := make(chan kv.WatchBatch, 100), make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	watch := c.Node(disconnected).Feed(ctx, kv.WatchRequest{Key: []byte("k")}, kv.WatchHandlerFunc(func(b kv.WatchBatch, err error) bool {
		if err != nil {
			ended <- err
			return false
		}
		select {
		case batches <- b:
			return true
		case <-ctx.Done():
			ended <- ctx.Err()
			return false
		}
	}))
	watch.Wake()
	last := (<-batches).Revision
	puts, node := 0, c.Node(leader)
	put := func() {
		t.Helper()
		puts++
		if _, err := node.Put(t.Context(), "k", "v"); err != nil {
			t.Fatal(err)
		}
	}
	c.Partition([]int{leader, other}, []int{disconnected})
	// Up to 256 messages that were sent before the partition arrive after it. Therefore the log of
	// the leader must have discarded more entries than that.
	for sent := node.Figures().Log.Last; node.Figures().Log.First <= sent+300; {
		put()
	}
	c.Heal()
	c.WaitReady()
	put()
	for i := range puts {
		select {
		case b := <-batches:
			if len(b.Events) != 1 || b.Revision != last+1 {
				t.Fatalf("batch %d: %+v, want one event at revision %d", i, b, last+1)
			}
			last = b.Revision
		case err := <-ended:
			t.Fatalf("the watch ended after %d of %d events: %v", i, puts, err)
		case <-time.After(time.Minute):
			t.Fatalf("%d events within one minute, want %d", i, puts)
		}
	}
	select {
	case <-installed:
	default:
		t.Error("no member has installed a snapshot, so the test has not checked the watch")
	}
	cancel()
	watch.Wake()
	if err := <-ended; kv.CodeOf(err) != kv.Canceled {
		t.Errorf("the watch ended with %v, want code %v", err, kv.Canceled)
	}
}

// The member itself has applied all compacted revisions, so it knows that they have not changed the
// watched key.
func TestIdleWatchSurvivesCompactionAndSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 3, concord.SnapshotEvery(4<<10))
		leader, follower := c.Node(c.Leader()), (c.Leader()+1)%3
		put := func(key string) kv.Revision {
			res, err := leader.Put(t.Context(), key, "v")
			noError(t, err)
			return res.Revision
		}
		next, stop := iter.Pull2(c.Node(follower).Watch(t.Context(), kv.WatchRequest{Key: []byte("idle")}))
		defer stop()
		_, err, _ := next()
		noError(t, err)
		put("other")
		_, err = leader.Compact(t.Context(), put("other"))
		noError(t, err)
		undelivered := put("idle")
		c.WaitReady()

		c.Partition([]int{follower})
		for sent := leader.Figures().Log.Last; leader.Figures().Log.First <= sent+300; time.Sleep(10 * time.Millisecond) {
			put("other")
		}
		missed := put("idle")
		c.Heal()
		c.WaitReady()
		for _, want := range []kv.Revision{undelivered, missed} {
			if batch, err, _ := next(); err != nil || batch.Revision != want {
				t.Fatalf("got revision %d (%v), want %d", batch.Revision, err, want)
			}
		}
	})
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
