package member

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// TestRenewalDelay checks that a renewal waits only if the caller allows it and the lease has enough time left.
func TestRenewalDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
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
