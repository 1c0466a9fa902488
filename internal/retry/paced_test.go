package retry

import (
	"errors"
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
		time.Sleep(recent)
		if err := Throttled(ctx); err != nil {
			t.Errorf("an old rejection counts: %v", err)
		}
	})
}
