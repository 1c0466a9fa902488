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

// copyLeasedKey copies a key with the lease 7, which has a TTL of 9 s. before runs when the key has
// been read.
func copyLeasedKey(t *testing.T, to kv.Store, isFile bool, before func(from kv.Store)) error {
	from := model()
	_, granted := from.Grant(t.Context(), kv.Grant{ID: 7, TTL: 9 * time.Second})
	put(t, from, "a=1", kv.WithLease(7))
	source, err := FromStore(t.Context(), from)
	if err := errors.Join(granted, err); err != nil {
		t.Fatal(err)
	}
	if isFile {
		source = struct{ Source }{source}
	}
	return New(Plan{From: source, To: to, Prefix: []byte("a"), Progress: slowProgress(func() { before(from) })}).Run(t.Context())
}

// slowProgress lets the renewals start before the first lease is copied.
type slowProgress func()

func (f slowProgress) Write(p []byte) (int, error) {
	time.Sleep(time.Second)
	f()
	return len(p), nil
}

// The first copy renews each lease, even if it ends in the source, because its keys may not be
// written yet.
func TestSlowCopyRenewsNewLeases(t *testing.T) {
	for _, isFile := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			to := &observedTarget{Store: model(), written: func() { time.Sleep(7 * time.Second) }}
			err := copyLeasedKey(t, to, isFile, func(from kv.Store) { _, _ = from.Revoke(t.Context(), 7) })
			if err != nil || to.renewals.Load() != 3 {
				t.Errorf("%d renewals, %v; want two during the copy and one at its end", to.renewals.Load(), err)
			}
		})
	}
}

func TestKeyOfEarlierCopyExpiresAfterItWasRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := model()
		grant(t, to, 7)
		put(t, to, "a=1", kv.WithLease(7))
		err := copyLeasedKey(t, to, false, func(kv.Store) { _, _ = to.Revoke(t.Context(), 7) })
		if got := readKeys(t, to, ""); err != nil || len(got) != 1 {
			t.Errorf("the target has %v, %v; want the key", got, err)
		}
	})
}

// A lease that is missing before the end of its TTL was revoked by a program that has moved to the
// target.
func TestCopyReportsExpiredLease(t *testing.T) {
	for delay, fails := range map[time.Duration]bool{0: false, 10 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			to := &observedTarget{Store: model(), delay: delay}
			to.written = func() { _, _ = to.Revoke(t.Context(), 7) }
			if err := copyLeasedKey(t, to, false, func(kv.Store) {}); (err != nil) != fails {
				t.Errorf("with a lease that is missing after %v, the copy returns %v", delay, err)
			}
		})
	}
}

// restrictedSource answers like etcd to a user who cannot read all keys with leases.
type restrictedSource struct{ kv.Store }

func (restrictedSource) Leases(context.Context) (kv.LeasesResult, error) {
	return kv.LeasesResult{}, kv.ErrPermissionDenied
}

func (r restrictedSource) TimeToLive(ctx context.Context, id kv.LeaseID, keys bool) (kv.LeaseResult, error) {
	if keys {
		return kv.LeaseResult{}, kv.ErrPermissionDenied
	}
	return r.Store.TimeToLive(ctx, id, false)
}

func TestPrefixNeedsNoListOfLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to := model(), &observedTarget{Store: model(), written: func() {}}
		for id, key := range map[kv.LeaseID]string{7: "a/reused", 8: "a/ended", 9: "other"} {
			grant(t, from, id)
			put(t, from, key, kv.WithLease(id))
		}
		c := start(t, restrictedSource{from}, to, Plan{Prefix: []byte("a/")}, false)
		wantRenewals := func(want int64) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second) // one round of renewals
			defer cancel()
			err := c.Follow(ctx, func() { to.renewals.Store(0) })
			if got := to.renewals.Load(); err != nil || got != want {
				t.Errorf("got %d renewals, %v; want %d", got, err, want)
			}
		}
		must(from.Revoke(t.Context(), 7))
		wantRenewals(1)
		grant(t, from, 7)
		put(t, from, "a/reused", kv.WithLease(7))
		wantRenewals(2)
		must(from.Revoke(t.Context(), 8))
		catchUp(t, c)
		must(c.Finish(t.Context()))
		if got := must(to.Leases(t.Context())).IDs; len(got) != 1 || got[0] != 7 {
			t.Errorf("got the leases %v, want only 7", got)
		}
	})
}

// expiringTarget ends a lease just after it has reported that the lease exists.
type expiringTarget struct{ kv.Store }

func (e expiringTarget) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	res, err := e.Store.Grant(ctx, g)
	if errors.Is(err, kv.ErrLeaseExists) {
		_, _ = e.Revoke(ctx, g.ID)
	}
	return res, err
}

func TestLeaseOfEarlierCopyExpiresBeforeItsRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := model()
		grant(t, to, 7)
		put(t, to, "a=1", kv.WithLease(7))
		err := copyLeasedKey(t, expiringTarget{to}, false, func(kv.Store) {})
		if got := readKeys(t, to, ""); err != nil || len(got) != 1 {
			t.Errorf("the target has %v, %v; want the key", got, err)
		}
	})
}

// The lease has ended, but its key exists throughout.
func TestKeyThatChangesItsLeaseIsNotSilentlyOmitted(t *testing.T) {
	for _, changes := range []bool{false, true} {
		from := model()
		grant(t, from, 7)
		put(t, from, "k", kv.WithLease(7))
		c := New(Plan{From: must(FromStore(t.Context(), from)), To: model()})
		if changes {
			grant(t, from, 8)
			put(t, from, "k", kv.WithLease(8))
		}
		must(from.Revoke(t.Context(), 7))
		if err := c.Run(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Finish(t.Context()); (err != nil) != changes {
			t.Errorf("the key changes its lease: %t; got the error %v", changes, err)
		}
	}
}
