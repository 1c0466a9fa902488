package coord

import (
	"context"
	"iter"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

// watchlessStore rejects every watch with err.
type watchlessStore struct {
	kv.Store
	err error
}

func (s *watchlessStore) Watch(context.Context, kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) { yield(kv.WatchBatch{}, s.err) }
}

func TestLocksAtWatchLimit(t *testing.T) {
	for _, limit := range []error{kv.ErrTooManyWatches, kv.ErrTooManyStreams} {
		onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			other := c.Node(0)
			s := &watchlessStore{other, limit}

			broken := mustAcquire(t, s, "broken")
			time.Sleep(3 * time.Second)
			_, err := kv.Delete(ctx, other, broken.Key())
			wantError(t, "delete the key", err, nil)
			time.Sleep(2 * time.Second)
			wantError(t, "holder without a key", context.Cause(broken.Context()), ErrLost)
			_ = broken.Release(ctx)

			for slots := 1; slots <= 2; slots++ {
				var held []*Lock
				for range slots {
					held = append(held, mustAcquire(t, other, "lock", Slots(slots)))
				}
				w := startWaiter(ctx, s, "lock", Slots(slots))
				time.Sleep(3 * time.Second)
				if !w.waiting() {
					t.Errorf("%d slots: the client does not wait: %v", slots, w.err)
				}
				for _, l := range held {
					mustRelease(t, l)
				}
				mustRelease(t, w.get(t))
			}
		})
	}
}
