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
			if err != nil || string(got.Value) != "60" || got.Lease != want.Lease || got.Expires.Sub(want.Expires).Abs() > latency {
				t.Errorf("got %+v and the error %v, want 60 with the lease %v and the expiry %v", got, err, want.Lease, want.Expires)
			}
		}
	})
}
