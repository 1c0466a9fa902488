package coord_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// requestCounter counts the reads, transactions and new leases of one goroutine.
type requestCounter struct {
	kv.Store
	requests int
}

func (s *requestCounter) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	s.requests++
	return s.Store.Range(ctx, r)
}

func (s *requestCounter) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	s.requests++
	return s.Store.Txn(ctx, t)
}

func (s *requestCounter) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	s.requests++
	return s.Store.Grant(ctx, g)
}

// TestRequestsOfFreeLock checks that a lock without other clients needs one request to acquire it
// and one to release it. All locks share one lease.
func TestRequestsOfFreeLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &requestCounter{Store: kvtest.NewModel(kv.Limits{})}
		const locks = 10
		for range locks {
			if err := coord.Do(t.Context(), s, "a", func(context.Context) error { return nil }); err != nil {
				t.Fatal(err)
			}
		}
		if want := 1 + 2*locks; s.requests != want {
			t.Errorf("got %d requests, want %d", s.requests, want)
		}
	})
}
