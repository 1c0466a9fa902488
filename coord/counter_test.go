package coord

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

// The latency of the calls must not add up, or a busy counter would never expire.
func TestCounterKeepsLeaseAndTTL(t *testing.T) {
	const latency = 20 * time.Millisecond
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, s := t.Context(), &hookStore{Store: c.Node(0), before: func(*kv.Txn) { time.Sleep(latency) }}
		lease, err := s.Grant(ctx, kv.Grant{TTL: time.Hour})
		wantError(t, "Grant", err, nil)
		shared := NewCounter(s, "rate")
		for _, put := range []kv.Op{{TTL: time.Minute}, {Lease: lease.ID}, {TTL: time.Hour}, {}} {
			put.Kind = kv.OpPut
			put.Key = []byte("rate")
			_, err := s.Txn(ctx, kv.Txn{Success: []kv.Op{put}})
			wantError(t, "put", err, nil)
			want, err := kv.Get(ctx, s, "rate", kv.Strong)
			wantError(t, "Get", err, nil)
			for range 20 {
				for _, counter := range []*Counter{NewCounter(s, "rate"), shared, shared} {
					_, err := counter.Add(ctx, 1)
					wantError(t, "Add", err, nil)
					time.Sleep(3 * latency)
				}
			}
			got, err := kv.Get(ctx, s, "rate", kv.Strong)
			if err != nil || string(got.Value) != "60" || got.Lease != want.Lease || got.Expires != want.Expires {
				t.Errorf("got %+v and the error %v, want 60 with the lease %v and the expiry %v", got, err, want.Lease, want.Expires)
			}
		}
	})
}

// The key of a rate counter can expire between any check and Add, so Add must set the TTL.
func TestCounterWindowReturns(t *testing.T) {
	const window = time.Second
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, s := t.Context(), c.Node(0)
		counters := []*Counter{NewCounterWithTTL(s, "hits", window), NewCounterWithTTL(s, "hits", window)}
		for round := range 4 {
			var first kv.KeyValue
			for i := range 6 {
				n, err := counters[(round+i/2)%2].Add(ctx, 1)
				wantError(t, "Add", err, nil)
				res, err := s.Range(ctx, kv.Range{Key: []byte("hits")})
				wantError(t, "read", err, nil)
				if i == 0 {
					first = res.KVs[0]
				}
				left := first.Expires.Sub(res.Time)
				if k := res.KVs[0]; n != int64(i+1) || k.Expires != first.Expires || left <= 0 || left > window {
					t.Fatalf("window %d: got %d with the expiry %d at %d, want %d with %d", round, n, k.Expires, res.Time, i+1, first.Expires)
				}
				time.Sleep(window / 10)
			}
			time.Sleep(window)
		}
	})
}
