package concordtest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

func TestEffectOfDeadAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 3, concord.Timing(500*time.Millisecond, 2500*time.Millisecond))
		spare := c.Node(c.Add())
		if err := spare.ChangeSettings(t.Context(), func(s *concord.Settings) { s.DeadAfter = 10 * time.Minute }); err != nil {
			t.Fatal(err)
		}
		c.Kill((c.Leader() + 1) % 3)
		start := time.Now()
		for spare.Status().Role == kv.LearnerRole && time.Since(start) < time.Hour {
			time.Sleep(time.Second)
		}
		if got := time.Since(start); got.Round(time.Minute) != 10*time.Minute {
			t.Errorf("the voter was replaced after %v, want 10m", got)
		}
	})
}

func TestEffectOfDefaultRetentionSize(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		n := concordtest.Start(t, 1, concord.SnapshotEvery(1<<30)).Node(0)
		value := make([]byte, 1<<20)
		for range 270 {
			if _, err := kv.Put(t.Context(), n, "k", value); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * time.Second)
		if got := n.Status().HistoryBytes >> 20; got < 256*3/4-4 || got > 256 {
			t.Errorf("got %d MiB of old revisions, want 188 to 256", got)
		}
	})
}

func TestEffectOfDefaultHistoryAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 1, concord.EnableHistory())
		n := c.Node(0)
		for day := range 40 {
			if _, err := kv.Put(t.Context(), n, []byte{'k', byte(day)}, "v"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			c.Advance(24*time.Hour - time.Minute)
		}
		time.Sleep(5 * time.Second)
		page, err := n.History().Records(t.Context(), kv.HistoryQuery{Key: []byte("k"), End: []byte("l")})
		if days := len(page.Records); err != nil || days < 30 || days > 32 {
			t.Errorf("got the records of %d days and the error %v, want 30 to 32", days, err)
		}
	})
}
