package coord

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// Each client waits at a member that is cut off for many TTLs, and succeeds afterwards.
func TestWaitersSurviveOutage(t *testing.T) {
	need.Long(t)
	t.Run("started before", func(t *testing.T) { testWaitersSurviveOutage(t, false) })
	t.Run("started during", func(t *testing.T) { testWaitersSurviveOutage(t, true) })
}

func testWaitersSurviveOutage(t *testing.T, late bool) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		ctx, s, other := t.Context(), c.Node(0), c.Node(1)
		opts := []Option{KeepWaiting(), TTL(2 * time.Second), Logger(slog.New(slog.DiscardHandler))}
		nothing := func(context.Context) error { return nil }
		meet := func(s kv.Store) error {
			b := NewDoubleBarrier(s, "group", 2, opts...)
			if _, err := b.Enter(ctx); err != nil {
				return err
			}
			return b.Leave(ctx)
		}
		waiters := map[string]func() error{
			"Do":            func() error { return Do(ctx, s, "lock", nothing, opts...) },
			"Lead":          func() error { return Lead(ctx, s, "lock", nothing, opts[1:]...) },
			"Barrier":       func() error { return NewBarrier(s, "barrier").Wait(ctx) },
			"DoubleBarrier": func() error { return meet(s) },
			"Campaign": func() error {
				l, err := NewElection(s, "lock", opts...).Campaign(ctx, "x")
				if err != nil {
					return err
				}
				return l.Release(ctx)
			},
			"Next": func() error {
				j, err := NewQueue(s, "queue", opts...).Next(ctx)
				if err != nil {
					return err
				}
				return j.Done(ctx)
			},
		}
		held := mustAcquire(t, other, "lock")
		wantError(t, "close the barrier", NewBarrier(other, "barrier").Hold(ctx), nil)
		if late {
			c.Partition([]int{0}, []int{1, 2})
			time.Sleep(10 * time.Second)
		}
		ended := make(chan string, len(waiters))
		for name, wait := range waiters {
			go func() {
				wantError(t, name, wait(), nil)
				ended <- name
			}()
		}
		if !late {
			time.Sleep(time.Second)
			c.Partition([]int{0}, []int{1, 2})
		}
		time.Sleep(time.Minute)
		c.Heal()
		if len(ended) > 0 {
			t.Fatalf("%s has ended during the outage", <-ended)
		}
		mustRelease(t, held)
		_, err := NewQueue(other, "queue").Add(ctx, []byte("job"))
		wantError(t, "add a job", err, nil)
		wantError(t, "open the barrier", NewBarrier(other, "barrier").Release(ctx), nil)
		wantError(t, "second participant", meet(other), nil)
		for range waiters {
			<-ended
		}
	})
}

func TestHoldersOfOtherLibraries(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, s := t.Context(), c.Node(0)
		for _, id := range []kv.LeaseID{26, 7587869753155234567} {
			_, err := s.Grant(ctx, kv.Grant{ID: id, TTL: time.Hour})
			wantError(t, "grant", err, nil)
			for _, format := range []string{"web/%x", "web/%d"} {
				key := fmt.Sprintf(format, int64(id))
				_, err := kv.Put(ctx, s, key, "node", kv.WithLease(id))
				wantError(t, "put", err, nil)
				wantError(t, "Do beside "+key, Do(ctx, s, "web", func(context.Context) error { return nil }, Try()), ErrHeld)
				if leader, err := NewElection(s, "web").Leader(ctx); leader.Key != key {
					t.Errorf("Leader = %+v, %v; want %s", leader, err, key)
				}
				if all, err := List(ctx, s, "web"); len(all) != 1 || !all[0].Held {
					t.Errorf("List = %+v, %v; want the holder %s", all, err, key)
				}
				wantError(t, "Break of "+key, Break(ctx, s, "web"), nil)
			}
		}
	})
}
