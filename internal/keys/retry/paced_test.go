package retry

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestThrottledForgetsOldRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := Paced(t.Context())
		if WaitsForRate(Unpaced(ctx), kv.ErrRateLimited) || WaitsForRate(ctx, kv.ErrNoLeader) || Throttled(ctx) != nil {
			t.Error("another error or an unpaced call counts")
		}
		if !WaitsForRate(Paced(ctx), kv.ErrRateLimited) || !errors.Is(Throttled(ctx), kv.ErrRateLimited) {
			t.Error("a rejection does not count")
		}
		time.Sleep(throttledFor)
		if err := Throttled(ctx); err != nil {
			t.Errorf("an old rejection counts: %v", err)
		}
	})
}

func TestRejectedCallsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, start := Paced(t.Context()), time.Now()
		var busy atomic.Bool
		oneAtATime := func(ctx context.Context) (int, error) {
			for attempt := 1; !busy.CompareAndSwap(false, true); attempt++ {
				if attempt == 3 || !WaitsForRate(ctx, kv.ErrRateLimited) {
					return 0, kv.ErrRateLimited
				}
				time.Sleep(1100 * time.Millisecond)
			}
			time.Sleep(time.Second)
			busy.Store(false)
			return 1, nil
		}
		var calls sync.WaitGroup
		for range 50 {
			calls.Go(func() {
				if n, err := InTurn(ctx, oneAtATime); n != 1 {
					t.Errorf("a call has failed: %v", err)
				}
			})
		}
		calls.Wait()
		if took := time.Since(start); took > time.Minute {
			t.Errorf("50 calls of one second took %v", took)
		}
	})
}
