package service

import (
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// registered is an instance of a [Registration].
type registered struct {
	Instance
	// present is the last revision at which the service instance's key was known to exist with our
	// lease.
	present kv.Revision
	// deregistered is true after another client has deregistered the instance.
	deregistered bool
	// watch is nil while no watch shows that the key is unchanged.
	watch      *keyWatch
	renewals   int
	isWatchDue bool // the next read of the key may start a watch
}

// repair recreates the missing keys of service instances, unless a client has deregistered them.
// The watches that it starts end with lifetime. The caller has the turn.
func (r *Registration) repair(ctx, lifetime context.Context) error {
	var all []*registered
	for _, in := range r.instances { // the order has no effect
		if !in.deregistered && in.needsRead() {
			all = append(all, in)
		}
	}
	for batch := range slices.Chunk(all, repairBatch) {
		var t kv.Txn
		for _, in := range batch { // the read can run after each renewal, so it must not need a quorum
			t.Success = append(t.Success, kv.Op{Kind: kv.OpRange, Range: &kv.Range{Key: in.ref().InstanceKey(), Level: kv.Eventual}})
		}
		res, err := r.store.Txn(ctx, t)
		if err != nil {
			return ignore(err, kv.ErrPermissionDenied) // a caller may have only the permission to write
		}
		for i, in := range batch {
			switch found := res.Ops[i].Range.KVs; {
			case res.Revision < in.present: // the member lags
			case len(found) == 0:
				// Recreate the service instance's key, which is gone although our lease is valid.
				// The leader may have removed it after failed health checks, or another process
				// with the same instance ID may have removed it on exit.
				if err := r.restore(ctx, in); err != nil {
					return err
				}
			case found[0].Lease == r.leaseID():
				in.present = res.Revision
				r.watchKey(lifetime, in)
			}
		}
	}
	return nil
}

// repairBatch is the number of instance keys that repair reads in one transaction. Every server
// accepts a transaction of this size.
const repairBatch = 100

// restore registers an instance again after its key has disappeared, unless a client has
// deregistered the instance.
func (r *Registration) restore(ctx context.Context, in *registered) error {
	deregistered, err := r.wasDeregistered(ctx, in)
	if err != nil {
		return err
	}
	if deregistered {
		// The end of the lease deletes the same keys. The next renewal replaces such a lease.
		if _, err := r.store.TimeToLive(ctx, r.leaseID(), false); err != nil {
			return ignore(err, kv.ErrLeaseNotFound)
		}
		in.deregistered = true
		r.log.Warn("another client has deregistered the service instance", "service", in.Service, "id", in.ID)
		return nil
	}
	health := servicekey.HealthValue{State: string(Unknown)}
	// If failed health checks may have caused the instance's removal, register it again as Down.
	// Clients then do not use it until it passes a check.
	if in.Check != nil && in.Check.RemoveAfter > 0 {
		health = servicekey.HealthValue{State: string(Down), Reason: "the instance was removed, and has not passed its check since"}
	}
	res, err := r.store.Txn(ctx, kv.Txn{
		Compare: []kv.Compare{{Key: in.ref().InstanceKey(), Target: kv.CompareCreate}},
		Success: putOps(in.Instance, r.leaseID(), health),
	})
	if err == nil && res.Succeeded {
		in.present = res.Revision
		r.log.Warn("the service instance had disappeared; registered it again", "service", in.Service, "id", in.ID)
	}
	return err
}

// wasDeregistered reports whether a client has explicitly deregistered a service instance of r. To
// find out, it replays the watch events of the instance's store key. It returns false if these
// events are compacted.
func (r *Registration) wasDeregistered(ctx context.Context, in *registered) (bool, error) {
	for b, err := range r.store.Watch(ctx, kv.WatchRequest{Key: in.ref().InstanceKey(), Start: in.present + 1}) {
		switch {
		case err != nil:
			return false, ignore(err, kv.ErrCompacted)
		case len(b.Events) == 0:
			continue
		case b.Events[0].Type == kv.PutEvent:
			if b.Events[0].KV.Lease == r.leaseID() { // this put is from an Add of this registration whose response was lost
				continue
			}
			return false, nil
		}
		// Find out whether a client or the leader has removed the service instance. A client's
		// Deregister also deletes the key with the instance's health state. The leader's removal
		// leaves that key in place.
		health, err := r.store.Range(ctx, kv.Range{Key: in.ref().HealthKey(), Revision: b.Revision, KeysOnly: true})
		removable := in.Check != nil && in.Check.RemoveAfter > 0
		return err == nil && !(removable && len(health.KVs) > 0), ignore(err, kv.ErrCompacted)
	}
	return false, errors.Join(kv.ErrTimeout, ctx.Err())
}
