package coord

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

// Virtual time stops at the end of a test, so a helper must end without waiting for a timer.
func TestHelpersEndWithTheirMember(t *testing.T) {
	quiet := Logger(slog.New(slog.DiscardHandler))
	block := func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}
	helpers := map[string]func(context.Context, kv.Store){
		"Lead":     func(ctx context.Context, s kv.Store) { _ = Lead(ctx, s, "lead", block, quiet) },
		"Do":       func(ctx context.Context, s kv.Store) { _ = Do(ctx, s, "do", block, quiet, KeepWaiting()) },
		"Register": func(ctx context.Context, s kv.Store) { _ = Register(ctx, s, "key", "", quiet) },
		"Wait":     func(ctx context.Context, s kv.Store) { _ = NewBarrier(s, "gate").Wait(ctx) },
		"Enter":    func(ctx context.Context, s kv.Store) { _, _ = NewDoubleBarrier(s, "group", 9, quiet).Enter(ctx) },
		"Work": func(ctx context.Context, s kv.Store) {
			_ = NewQueue(s, "q", quiet).Work(ctx, func(ctx context.Context, _ *Job) error { return block(ctx) })
		},
		"Observe": func(ctx context.Context, s kv.Store) {
			for range NewElection(s, "lead").Observe(ctx) {
			}
		},
	}
	for _, before := range []string{"nothing", "cancellation", "outage"} {
		onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			s := c.Node(0)
			_, err := NewQueue(s, "q").Add(ctx, nil)
			wantError(t, "Add", err, nil)
			wantError(t, "Hold", NewBarrier(s, "gate").Hold(ctx), nil)
			ended := map[string]chan bool{}
			for name, helper := range helpers {
				done := make(chan bool, 2)
				ended[name] = done
				for range cap(done) { // a holder and a waiter
					go func() {
						helper(ctx, s)
						done <- true
					}()
				}
			}
			time.Sleep(guardDelay / 2)
			c.Partition([]int{0})
			switch before {
			case "cancellation":
				cancel()
			case "outage":
				time.Sleep(2 * DefaultTTL)
			}
			synctest.Wait()
			c.Kill(0)
			synctest.Wait()
			for name, done := range ended {
				if len(done) != cap(done) {
					t.Errorf("%s before the end of the member: %d calls of %s have ended, want %d", before, len(done), name, cap(done))
				}
			}
		})
	}
}
