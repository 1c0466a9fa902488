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

// throttledStore rejects transactions while limited is set.
type throttledStore struct {
	kv.Store
	limited bool
}

func (s *throttledStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.limited {
		return kv.TxnResult{}, kv.ErrRateLimited
	}
	return s.Store.Txn(ctx, t)
}

func TestReleaseAtRateLimit(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := &throttledStore{Store: c.Node(0)}
		l := mustAcquire(t, s, "a")
		s.limited = true
		wantError(t, "release", l.Release(t.Context()), nil)
		wantError(t, "next holder", mustAcquire(t, c.Node(0), "a", Try()).Release(t.Context()), nil)
	})
}
