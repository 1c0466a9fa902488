package history_test

import (
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

func TestUndoLeavesNoInstanceUnchecked(t *testing.T) {
	t.Parallel()
	f := start(t, concord.NoHealthChecks())
	read := func(id string) kv.KeyValue {
		k, err := kv.Get(f.ctx, f.Client, servicekey.Ref{Service: "db", ID: id}.InstanceKey(), kv.Strong)
		f.check(err)
		return k
	}
	register := func(id string, check *service.Check, ttl time.Duration) kv.Revision {
		f.ok(service.Put(f.ctx, f.Client, service.Instance{Service: "db", ID: id, Address: "192.0.2.1", Port: 80, Check: check}, ttl))
		return read(id).ModRevision
	}
	deregister := func(id string) kv.Revision { return f.write("-" + service.Prefix + "db/" + id) }
	refused := func(what string, rev kv.Revision) {
		t.Helper()
		if _, err := f.try(revisions(rev)); kv.CodeOf(err) != kv.FailedPrecondition || !strings.Contains(err.Error(), "no health check") {
			t.Errorf("undo of %s: got the error %v, want a refusal because of the check", what, err)
		}
	}
	tcp := &service.Check{URL: "tcp"}

	register("a", tcp, 0)
	refused("the deregistration of an instance without a TTL", deregister("a"))
	register("b", tcp, time.Hour)
	refused("the deregistration of an instance with a TTL and a check", deregister("b"))
	register("c", tcp, 0)
	refused("the deletion of the prefix", deregister(""))

	register("d", nil, time.Hour)
	f.undo(revisions(deregister("d")))
	f.equal(read("d").Lease != 0, true)

	register("e", tcp, 0)
	f.undo(revisions(f.write("-" + service.CheckPrefix + "db/e -" + service.Prefix + "db/e")))
	check, err := kv.Get(f.ctx, f.Client, service.CheckPrefix+"db/e", kv.Strong)
	f.check(err)
	f.equal(check.ModRevision, read("e").CreateRevision)

	register("f", nil, time.Hour)
	lease := read("f").Lease
	replaced := register("f", tcp, 0)
	f.ok(f.Revoke(f.ctx, lease))
	request := revisions(replaced)
	request.Force = true // the leader writes the health state
	f.equal(strings.Contains(skipped(f.plan(request)), "_concord/service-checks/db/f:unchecked"), true)
}
