package commonapi

import (
	"context"
	"fmt"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/concord-kv/concord/test/harness/cluster"
)

func ofLeases() []behaviour {
	return []behaviour{
		{name: "lease", etcd: []string{"lease_test.go/TestLeaseGrantTimeToLive"}, run: doGrant},
		{name: "list of leases", etcd: []string{"lease_test.go/TestLeaseGrantAndList"}, run: doListLeases},
		{name: "expired lease", etcd: []string{"lease_test.go/TestLeaseGrantTimeToLiveExpired"}, run: doExpire},
		{name: "renewed lease", etcd: []string{"lease_test.go/TestLeaseGrantKeepAliveOnce"}, run: doKeepAlive},
		{name: "revoked lease", etcd: []string{"lease_test.go/TestLeaseGrantRevoke"}, run: doRevoke},
	}
}

// grant creates a lease.
func grant(t *testing.T, ctx context.Context, c *clientv3.Client, ttl int64) clientv3.LeaseID {
	t.Helper()
	return get[*clientv3.LeaseGrantResponse](t)(c.Grant(ctx, ttl)).ID
}

// remainingTTL returns the remaining TTL of a lease in seconds.
func remainingTTL(t *testing.T, ctx context.Context, c *clientv3.Client, id clientv3.LeaseID) int64 {
	t.Helper()
	return get[*clientv3.LeaseTimeToLiveResponse](t)(c.TimeToLive(ctx, id)).TTL
}

func doGrant(t *testing.T, ctx context.Context, w *world) {
	r := get[*clientv3.LeaseTimeToLiveResponse](t)(w.c.TimeToLive(ctx, grant(t, ctx, w.c, 600)))
	if r.GrantedTTL != 600 || r.TTL > 600 || r.TTL < 600-int64(patience.Seconds()) {
		t.Errorf("granted TTL %d s, remaining TTL %d s", r.GrantedTTL, r.TTL)
	}
}

func doListLeases(t *testing.T, ctx context.Context, w *world) {
	var granted []clientv3.LeaseID
	for n := range 4 {
		// A member may not have applied a grant of another member yet.
		cluster.Until(t, fmt.Sprint(n, " leases are listed"), func(context.Context) error {
			var listed []clientv3.LeaseID
			r, err := w.c.Leases(ctx)
			if err != nil {
				return err
			}
			for _, l := range r.Leases {
				listed = append(listed, l.ID)
			}
			slices.Sort(listed)
			if !slices.Equal(listed, granted) {
				return fmt.Errorf("%x, want %x", listed, granted)
			}
			return nil
		})
		granted = append(granted, grant(t, ctx, w.c, 600))
		slices.Sort(granted)
	}
}

// wantLeaseEnded waits until a lease has expired or was revoked, and checks that its
// key was deleted.
func wantLeaseEnded(t *testing.T, ctx context.Context, w *world, c *clientv3.Client, id clientv3.LeaseID, key string) {
	t.Helper()
	cluster.Until(t, "the lease has ended", func(context.Context) error {
		if r, err := c.TimeToLive(ctx, id); err != nil || r.TTL != -1 {
			return fmt.Errorf("remaining TTL %v s, %w", r.TTL, err)
		}
		return nil
	})
	if _, ok := value(t, ctx, c, key); ok {
		t.Errorf("key %s still exists", key)
	}
}

func doExpire(t *testing.T, ctx context.Context, w *world) {
	id := grant(t, ctx, w.c, 2)
	put(t, ctx, w.c, "leased", "x", clientv3.WithLease(id))
	wantLeaseEnded(t, ctx, w, w.c, id, "leased")
}

// doKeepAlive renews a lease repeatedly, for longer than its TTL.
func doKeepAlive(t *testing.T, ctx context.Context, w *world) {
	id := grant(t, ctx, w.c, 20)
	cluster.Until(t, "one second of the TTL has passed", func(context.Context) error {
		if s := remainingTTL(t, ctx, w.c, id); s > 18 {
			return fmt.Errorf("remaining TTL %d s", s)
		}
		return nil
	})
	if r := get[*clientv3.LeaseKeepAliveResponse](t)(w.c.KeepAliveOnce(ctx, id)); r.TTL != 20 {
		t.Errorf("TTL after the renewal: %d s", r.TTL)
	}
	if s := remainingTTL(t, ctx, w.c, id); s < 0 || s > 20 {
		t.Errorf("remaining TTL %d s", s)
	}
}

func doRevoke(t *testing.T, ctx context.Context, w *world) {
	id := grant(t, ctx, w.c, 600)
	put(t, ctx, w.c, "leased", "x", clientv3.WithLease(id))
	wantValue(t, ctx, w.c, "leased", "x")
	_, err := w.c.Revoke(ctx, id)
	must(t, err)
	wantLeaseEnded(t, ctx, w, w.c, id, "leased")
}
