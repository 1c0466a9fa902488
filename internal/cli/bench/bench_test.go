package bench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

func TestQuantilesAreWithinOnePercent(t *testing.T) {
	random, h := rand.New(rand.NewPCG(1, 2)), new(Histogram)
	all := []time.Duration{0, math.MaxInt64}
	for range 9998 {
		all = append(all, time.Duration(random.Int64()>>random.IntN(63)))
	}
	for _, d := range all {
		h.Record(d)
	}
	slices.Sort(all)
	for percent := 1; percent <= 100; percent++ {
		got, want := h.Quantile((float64(percent)-1e-9)/100), all[percent*100-1]
		if got < want || got-want > want/100 {
			t.Errorf("percentile %d is %d, want %d to 1 %% more", percent, got, want)
		}
	}
}

func sleepFor(d time.Duration) Call {
	return func(context.Context, int, int64) error {
		time.Sleep(d)
		return nil
	}
}

func TestLoads(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		load           Load
		calls, missed  int64
		median, maxima time.Duration
	}{
		"as fast as possible": {Load{Clients: 3, Duration: time.Second}, 300, 0, 10 * ms, 10 * ms},
		"fixed rate":          {Load{Clients: 3, Rate: 200, Duration: time.Second}, 200, 0, 10 * ms, 10 * ms},
		// The n-th call is due after n*5 ms, and ends after (n+1)*10 ms.
		"rate above the capacity": {Load{Clients: 1, Rate: 200, Duration: 995 * ms}, 100, 99, 255 * ms, 505 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, err := c.load.Run(t.Context(), sleepFor(10*ms))
			near := func(got, want time.Duration) bool { return got >= want && got <= want+want/100 }
			if err != nil || r.Latency.Count() != c.calls || r.Missed != c.missed ||
				!near(r.Latency.Quantile(0.5), c.median) || !near(r.Latency.Quantile(1), c.maxima) {
				t.Errorf("%s: %d calls, %d missed, median %v, maximum %v, error %v; want %+v",
					name, r.Latency.Count(), r.Missed, r.Latency.Quantile(0.5), r.Latency.Quantile(1), err, c)
			}
		})
	}
}

// A write that ended after the deletion of the keys would remain in the store.
func TestInterruptedRunCompletesItsCalls(t *testing.T) {
	for _, rate := range []float64{0, 1000} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			var running atomic.Int64
			_, err := Load{Clients: 5, Rate: rate, Duration: time.Hour}.Run(ctx, func(ctx context.Context, _ int, _ int64) error {
				running.Add(1)
				time.Sleep(time.Minute)
				if ctx.Err() == nil {
					running.Add(-1)
				}
				return nil
			})
			if !errors.Is(err, context.DeadlineExceeded) || running.Load() != 0 {
				t.Errorf("rate %v: error %v with %d unfinished or canceled calls; want the error of the context and none", rate, err, running.Load())
			}
		})
	}
}

func TestOperationsLeaveNothingBehind(t *testing.T) {
	ctx, store := t.Context(), kvtest.NewModel(kv.Limits{})
	if _, err := kv.Put(ctx, store, "b0", "other"); err != nil {
		t.Fatal(err)
	}
	d := &Data{Stores: []kv.Store{store}, Prefix: "b/", Keys: 150, Value: []byte("v"), Watches: 3}
	measure := func(op Operation) (*Result, error) {
		return d.With(ctx, op, 4, func(call Call) (*Result, error) {
			return Load{Clients: 4, Duration: 5 * time.Millisecond}.Run(ctx, call)
		})
	}
	for _, op := range Operations() {
		if r, err := measure(op); err != nil || r.Latency.Count() == 0 {
			t.Errorf("%s made no call, error %v", op.Name, err)
		}
	}
	if err := d.Delete(ctx); err != nil {
		t.Fatal(err)
	}
	keys, _ := store.Range(ctx, kv.Range{Key: []byte{0}, End: []byte{0}})
	if leases, _ := store.Leases(ctx); len(keys.KVs) != 1 || len(leases.IDs) != 0 {
		t.Errorf("%d keys and %d leases remain, want only the other key", len(keys.KVs), len(leases.IDs))
	}
	for _, op := range Operations()[1:6] {
		if _, err := measure(op); !errors.Is(err, errChanged) {
			t.Errorf("%s without its keys returned %v, want %v", op.Name, err, errChanged)
		}
	}
}

// refusingStore rejects the first deletions and revocations.
type refusingStore struct {
	kv.Store
	refusals atomic.Int64
	err      error
}

func (s *refusingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.refusals.Add(-1) >= 0 {
		return kv.TxnResult{}, s.err
	}
	return s.Store.Txn(ctx, t)
}

func (s *refusingStore) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	if s.refusals.Add(-1) >= 0 {
		return kv.Header{}, s.err
	}
	return s.Store.Revoke(ctx, id)
}

func TestRejectedCleanup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, store := t.Context(), &refusingStore{Store: kvtest.NewModel(kv.Limits{}), err: kv.ErrRateLimited}
		d := &Data{Stores: []kv.Store{store}, Prefix: "b/"}
		renew := func() error {
			_, err := d.With(ctx, Operation{prepare: prepareLeases}, 4, func(Call) (*Result, error) {
				store.refusals.Store(10)
				return nil, errChanged
			})
			return err
		}
		err := renew()
		if leases, _ := store.Leases(ctx); len(leases.IDs) != 0 || errors.Is(err, ErrLeasesRemain) {
			t.Errorf("%d leases remain at the rate limit, error %v; want none", len(leases.IDs), err)
		}
		store.refusals.Store(10)
		if err := d.Delete(ctx); err != nil {
			t.Errorf("the deletion at the rate limit returned %v, want no error", err)
		}
		store.err = kv.ErrNoLeader
		want := fmt.Sprintf("%v; the leases were not revoked, and expire after 24 hours: %v", errChanged, kv.ErrNoLeader)
		if err := renew(); !errors.Is(err, ErrLeasesRemain) || err.Error() != want {
			t.Errorf("error %q without a leader, want %q", err, want)
		}
	})
}
