package kvtest

import (
	"fmt"
	"slices"

	"github.com/concord-kv/concord/kv"
)

func leaseCases() []testCase {
	return []testCase{
		{"grant", leaseGrant},
		{"grant with a given ID", leaseWanted},
		{"unknown lease", leaseMissing},
		{"keep alive", leaseKeepAlive},
		{"revoke deletes its keys", leaseRevoke},
		{"revoke without keys", leaseRevokeEmpty},
		{"keys of a lease", leaseKeys},
		{"a put changes the lease of the key", leaseMoves},
		{"delete detaches the key", leaseDelete},
		{"list", leaseList},
		{"expiry deletes its keys", leaseExpires},
	}
}

func (e *testEnv) timeToLive(id kv.LeaseID) kv.LeaseResult {
	e.Helper()
	res, err := e.store.TimeToLive(e.ctx, id, true)
	if err != nil {
		e.Fatalf("time to live of %v: %v", id, err)
	}
	return res
}

func (e *testEnv) leaseHas(id kv.LeaseID, names ...string) {
	e.Helper()
	var want [][]byte
	for _, name := range names {
		want = append(want, e.key(name))
	}
	e.equal("keys of the lease", fmt.Sprintf("%q", e.timeToLive(id).Keys), fmt.Sprintf("%q", want))
}

func (e *testEnv) revoke(id kv.LeaseID) kv.Header {
	e.Helper()
	h, err := e.store.Revoke(e.ctx, id)
	if err != nil {
		e.Fatalf("revoke %v: %v", id, err)
	}
	return h
}

func leaseGrant(e *testEnv) {
	e.keepsRevision(func() {
		res, err := e.store.Grant(e.ctx, kv.Grant{TTL: longTTL})
		if err != nil {
			e.Fatal(err)
		}
		if res.ID <= 0 {
			e.Errorf("the store chose the lease ID %d, want a positive ID", int64(res.ID))
		}
		e.equal("TTL", res.TTL, longTTL)
		e.equal("left", res.Left, longTTL)
		e.equal("revision", res.Revision, e.revision())
		left := e.timeToLive(res.ID)
		e.equal("TTL", left.TTL, longTTL)
		if left.Left <= 0 || left.Left > longTTL {
			e.Errorf("remaining time %v of %v", left.Left, longTTL)
		}
		if other := e.grant(longTTL); other == res.ID {
			e.Errorf("two leases have the ID %v", other)
		}
	})
}

func leaseWanted(e *testEnv) {
	const id = 7654321
	res, err := e.store.Grant(e.ctx, kv.Grant{ID: id, TTL: longTTL})
	if err != nil {
		e.Fatal(err)
	}
	e.equal("id", res.ID, kv.LeaseID(id))
	_, err = e.store.Grant(e.ctx, kv.Grant{ID: id, TTL: longTTL})
	e.wantError(err, kv.ErrLeaseExists)
	e.revoke(id)
	if _, err := e.store.Grant(e.ctx, kv.Grant{ID: id, TTL: longTTL}); err != nil {
		e.Errorf("grant after revoke: %v", err)
	}
}

func leaseMissing(e *testEnv) {
	e.keepsRevision(func() {
		const id = 1 << 61
		_, err := e.store.KeepAlive(e.ctx, id)
		e.wantError(err, kv.ErrLeaseNotFound)
		_, err = e.store.Revoke(e.ctx, id)
		e.wantError(err, kv.ErrLeaseNotFound)
		_, err = e.store.TimeToLive(e.ctx, id, true)
		e.wantError(err, kv.ErrLeaseNotFound)
	})
}

func leaseKeepAlive(e *testEnv) {
	id := e.grant(longTTL)
	e.advance(longTTL / 2)
	e.keepsRevision(func() {
		res, err := e.store.KeepAlive(e.ctx, id)
		if err != nil {
			e.Fatal(err)
		}
		e.equal("id", res.ID, id)
		e.equal("TTL", res.TTL, longTTL)
		e.equal("left", res.Left, longTTL)
	})
	e.advance(longTTL / 2)
	e.advance(longTTL / 4)
	if left := e.timeToLive(id).Left; left <= 0 || left > longTTL {
		e.Errorf("left %v of %v", left, longTTL)
	}
}

func leaseRevoke(e *testEnv) {
	id := e.grant(longTTL)
	e.put("b", "1", kv.WithLease(id))
	e.put("a", "1", kv.WithLease(id))
	e.puts("free")
	w := e.watch(e.watchAll())
	before := e.revision()
	e.equal("revision", e.revoke(id).Revision, before+1)
	batch := w.next()
	e.equal("batch revision", batch.Revision, before+1)
	e.equal("deleted at one revision, in order", e.events(batch), "DELETE a, DELETE b")
	e.equal("left", e.names(e.read(e.allKeys())), "free")
	_, err := e.store.Revoke(e.ctx, id)
	e.wantError(err, kv.ErrLeaseNotFound)
}

func leaseRevokeEmpty(e *testEnv) {
	id := e.grant(longTTL)
	e.keepsRevision(func() { e.revoke(id) })
}

func leaseKeys(e *testEnv) {
	id := e.grant(longTTL)
	e.leaseHas(id)
	for _, name := range []string{"c", "a", "b"} {
		e.put(name, name, kv.WithLease(id))
	}
	e.leaseHas(id, "a", "b", "c")
	res, err := e.store.TimeToLive(e.ctx, id, false)
	if err != nil || len(res.Keys) != 0 {
		e.Errorf("TimeToLive returned keys that were not requested: %q, %v", res.Keys, err)
	}
	e.equal("lease of a", e.get("a").Lease, id)
}

func leaseMoves(e *testEnv) {
	one, two := e.grant(longTTL), e.grant(longTTL)
	e.put("a", "1", kv.WithLease(one))
	e.put("b", "1", kv.WithLease(one))
	e.put("a", "2", kv.WithLease(two))
	e.leaseHas(one, "b")
	e.leaseHas(two, "a")
	e.put("a", "3")
	e.leaseHas(two)
	e.put("b", "2", kv.WithLease(one))
	e.leaseHas(one, "b")
	e.revoke(two)
	e.equal("detached key", string(e.get("a").Value), "3")
}

func leaseDelete(e *testEnv) {
	id := e.grant(longTTL)
	e.put("a", "1", kv.WithLease(id))
	e.delete("a")
	e.leaseHas(id)
	e.put("a", "2")
	e.revoke(id)
	e.equal("value after a put without the lease", string(e.get("a").Value), "2")
}

func leaseList(e *testEnv) {
	ids := []kv.LeaseID{e.grant(longTTL), e.grant(longTTL), e.grant(longTTL)}
	e.revoke(ids[1])
	res, err := e.store.Leases(e.ctx)
	if err != nil {
		e.Fatal(err)
	}
	e.equal("ordered", slices.IsSorted(res.IDs), true)
	for i, want := range []bool{true, false, true} {
		e.equal(fmt.Sprintf("lease %d is listed", i), slices.Contains(res.IDs, ids[i]), want)
	}
}

func leaseExpires(e *testEnv) {
	w := e.watch(e.watchAll())
	granted, err := e.store.Grant(e.ctx, kv.Grant{TTL: shortTTL * 10})
	if err != nil {
		e.Fatal(err)
	}
	e.txn(success(e.opLeased("b", granted.ID), e.opLeased("a", granted.ID), e.opPut("free", "")))
	w.next()
	e.advance(shortTTL * 10)
	e.equal("deleted at one revision, in order", e.events(w.next()), "DELETE a, DELETE b")
	_, err = e.store.KeepAlive(e.ctx, granted.ID)
	e.wantError(err, kv.ErrLeaseNotFound)
	after := e.read(e.allKeys())
	e.equal("left", e.names(after), "free")
	if due := granted.Time.Add(shortTTL * 10); after.Time < due {
		e.Errorf("the lease had expired at cluster time %d, want %d or later", after.Time, due)
	}
}

func (e *testEnv) opLeased(name string, id kv.LeaseID) kv.Op {
	op := e.opPut(name, "")
	op.Lease = id
	return op
}
