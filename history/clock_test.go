package history_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
)

// Virtual time starts in the year 2000, like a machine without a battery.
func TestA9BootWithOldClockKeepsEarlierTimes(t *testing.T) {
	dir, day := t.TempDir(), time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC)
	boot := func(clock time.Time, f func(*testing.T, *concord.Node)) {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(max(0, time.Until(clock)))
			n, err := concord.Open(t.Context(), dir, concord.EnableHistory(), concord.Logger(slog.New(slog.DiscardHandler)))
			if err != nil {
				t.Fatal(err)
			}
			defer n.Close()
			if err := n.Ready(t.Context()); err != nil {
				t.Fatal(err)
			}
			f(t, n)
		})
	}
	put := func(t *testing.T, n *concord.Node) {
		if _, err := kv.Put(t.Context(), n, "k", []byte("v")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
	}
	at := func(when time.Time) (rev kv.Revision, err error) {
		boot(when, func(t *testing.T, n *concord.Node) {
			put(t, n)
			rev, err = n.History().RevisionAtTime(t.Context(), day.Add(time.Hour))
		})
		return rev, err
	}
	boot(day, put)
	want, err := at(day.Add(2 * time.Hour))
	if err != nil {
		t.Fatal("control:", err)
	}
	boot(time.Time{}, put)
	got, err := at(day.Add(3 * time.Hour))
	if kv.CodeOf(err) != kv.FailedPrecondition && (got != want || err != nil) {
		t.Errorf("the same time had revision %d before the boot, and has %d and the error %v after it", want, got, err)
	}
}
