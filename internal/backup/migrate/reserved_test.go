package migrate

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

func TestCopyOmitsWorkingStateAndWritesDependentKeysLast(t *testing.T) {
	from, to := model(), model()
	grant(t, from, 7)
	grant(t, from, 8)
	const instance, check, schema = servicekey.Services + "web/1", servicekey.Checks + "web/1", schemakey.Prefix + "app/"
	put(t, from, instance, kv.WithLease(7))
	put(t, from, check)
	put(t, from, schema)
	put(t, from, instance+"/health")
	put(t, from, servicekey.Votes+"web/1/a", kv.WithLease(8))
	put(t, from, servicekey.Checkers+"a", kv.WithLease(8))
	c := start(t, from, to, Plan{}, false)
	must(c.Finish(t.Context()))
	written := map[string]kv.Revision{}
	for _, k := range allKeys(t, to).KVs {
		written[string(k.Key)] = k.ModRevision
	}
	inOrder := written[check] > written[instance] && written[schema] > written[instance]
	if len(written) != 3 || !inOrder || c.Summary().Leases != 1 {
		t.Errorf("got %v and %d leases, want the instance, then its check and the schema, and one lease", written, c.Summary().Leases)
	}
}

func TestShortLeaseDoesNotWaitBehindLongOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to := model(), &observedTarget{Store: model(), written: func() {}, delay: 200 * time.Millisecond}
		must(from.Grant(t.Context(), kv.Grant{ID: 1, TTL: 5 * time.Second}))
		for id := range kv.LeaseID(1500) { // one round takes 9 s
			grant(t, from, id+2)
		}
		c := start(t, from, to, Plan{}, false)
		if left := time.Until(c.leases.renewing[1].deadline); left <= 0 {
			t.Errorf("the short lease has %v left", left)
		}
	})
}
