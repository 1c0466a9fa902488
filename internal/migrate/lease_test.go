package migrate

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

// observedTarget counts renewals, and calls written after each transaction.
type observedTarget struct {
	kv.Store
	renewals atomic.Int64
	written  func()
	delay    time.Duration // of a renewal
}

func (o *observedTarget) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	o.renewals.Add(1)
	time.Sleep(o.delay)
	return o.Store.KeepAlive(ctx, id)
}

func (o *observedTarget) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	defer o.written()
	return o.Store.Txn(ctx, t)
}

// copyLeasedKey copies a key with the lease 7, which has a TTL of 9 s.
func copyLeasedKey(t *testing.T, to kv.Store) error {
	from := model()
	_, granted := from.Grant(t.Context(), kv.Grant{ID: 7, TTL: 9 * time.Second})
	put(t, from, "a=1", kv.WithLease(7))
	source, err := FromStore(t.Context(), from)
	if err := errors.Join(granted, err); err != nil {
		t.Fatal(err)
	}
	return New(Plan{From: source, To: to, Prefix: []byte("a"), Progress: slowProgress{}}).Run(t.Context())
}

// slowProgress lets the renewals start before the first lease is copied.
type slowProgress struct{}

func (slowProgress) Write(p []byte) (int, error) {
	time.Sleep(time.Second)
	return len(p), nil
}

func TestSlowCopyRenewsNewLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := &observedTarget{Store: model(), written: func() { time.Sleep(7 * time.Second) }}
		if err := copyLeasedKey(t, to); err != nil || to.renewals.Load() != 3 {
			t.Errorf("%d renewals, %v; want two during the copy and one at its end", to.renewals.Load(), err)
		}
	})
}

// A lease that is missing before the end of its TTL was revoked by a program that has moved to the target.
func TestCopyReportsExpiredLease(t *testing.T) {
	for delay, fails := range map[time.Duration]bool{0: false, 10 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			to := &observedTarget{Store: model(), delay: delay}
			to.written = func() { _, _ = to.Revoke(t.Context(), 7) }
			if err := copyLeasedKey(t, to); (err != nil) != fails {
				t.Errorf("with a lease that is missing after %v, the copy returns %v", delay, err)
			}
		})
	}
}
