package member

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/member/readers"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// TestRenewalDelay checks that a renewal waits only if the caller allows it and the lease has
// enough time left.
func TestRenewalDelay(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n, _ := openRecorded(t, new(vfs.Mem))
		defer n.Close()
		const ttl = 30 * time.Second
		for _, test := range []struct {
			ctx       context.Context
			age, want time.Duration
		}{
			{t.Context(), 10 * time.Second, 0},
			{kv.AllowDelay(t.Context()), 10 * time.Second, renewalDelay},
			{kv.AllowDelay(t.Context()), 28 * time.Second, 0},
		} {
			lease := must[kv.LeaseResult](t)(n.Grant(t.Context(), kv.Grant{TTL: ttl}))
			time.Sleep(test.age)
			start := time.Now()
			renewed := must[kv.LeaseResult](t)(n.KeepAlive(test.ctx, lease.ID))
			if took := time.Since(start); took != test.want || renewed.Left != ttl {
				t.Errorf("the renewal after %v took %v and left %v, want %v and %v", test.age, took, renewed.Left, test.want, ttl)
			}
		}
	})
}

// A report waits for other commands only if it says nothing new.
func TestOnlyRenewedReportsWait(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n, _ := openRecorded(t, new(vfs.Mem))
		defer n.Close()
		reports := &readers.Host{Store: n, Machine: n.machine, Caller: n.Caller}
		for i, want := range []time.Duration{0, renewalDelay, 0, renewalDelay} {
			start := time.Now()
			report := kv.ConfigReader{ID: "a", Name: fmt.Sprint("release-", i/2), Prefixes: []string{"app/"}}
			if err := reports.ReportReader(t.Context(), report); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(start); took != want {
				t.Errorf("report %d took %v, want %v", i, took, want)
			}
		}
	})
}

// Members up to 0.7.0 derive the ID of a report's lease from its key, and accept any TTL.
func TestReportExpiresDespiteALeaseOfItsCaller(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n, _ := openRecorded(t, new(vfs.Mem))
		defer n.Close()
		ctx := t.Context()
		reports := &readers.Host{Store: n, Machine: n.machine, Caller: n.Caller}
		for _, isAttached := range []bool{false, true} {
			id := fmt.Sprint(isAttached)
			key := []byte(wiring.ReadersPrefix + "%/" + id)
			sum := sha256.Sum256(key)
			lease := kv.LeaseID(binary.BigEndian.Uint64(sum[:])>>1 | 1)
			must[kv.LeaseResult](t)(n.Grant(ctx, kv.Grant{ID: lease, TTL: time.Hour}))
			send := func() {
				if err := reports.ReportReader(ctx, kv.ConfigReader{ID: id, Name: "web", Prefixes: []string{"app/"}}); err != nil {
					t.Fatal(err)
				}
			}
			send()
			stored := must[kv.KeyValue](t)(kv.Get(ctx, n, key, kv.Strong))
			if isAttached {
				if _, err := kv.Put(ctx, n, key, stored.Value, kv.WithLease(lease)); err != nil {
					t.Fatal(err)
				}
				send()
			}
			time.Sleep(25 * time.Second)
			if left := must[[]kv.ConfigReader](t)(reports.Readers(ctx, "app/")); len(left) > 0 {
				t.Errorf("attached %v: the reports after 25 s are %v, want none", isAttached, left)
			}
		}
	})
}

// The keys that are due together exceed the size of a command. The limits are the defaults of
// "concord etcd".
func TestLeasesExpireAfterManyLongKeysWithTTL(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n := open(t, t.TempDir(), Limits(kv.Limits{KeyBytes: 64 << 10, RequestBytes: 1536 << 10, Ops: 128}))
		for batch := range 10 { // 1,000 keys of 3 KB
			var txn kv.Txn
			for i := range 100 {
				key := fmt.Sprintf("%d-%d-%s", batch, i, strings.Repeat("k", 3000))
				txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: []byte(key), TTL: time.Hour})
			}
			if _, err := n.Txn(t.Context(), txn); err != nil {
				t.Fatal(err)
			}
		}
		now, _ := hooks{n}.ClusterTime()
		n.replica.AdvanceTime(now + 2*time.Hour.Milliseconds())
		lease, err := n.Grant(t.Context(), kv.Grant{TTL: time.Second})
		if err != nil {
			t.Fatal(err)
		}
		eventually(t, func() error {
			_, err := n.TimeToLive(t.Context(), lease.ID, false)
			if keys := n.Status().Keys; !errors.Is(err, kv.ErrLeaseNotFound) || keys > 0 {
				return fmt.Errorf("%d expired keys remain, and the lease has the error %w", keys, err)
			}
			return nil
		})
	})
}
