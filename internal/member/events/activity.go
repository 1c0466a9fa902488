package events

import (
	"bytes"
	"context"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// benchPrefix begins the keys of a benchmark, which deletes them at its end.
const benchPrefix = "_concord/bench/"

// ObserveActivity sets the receiver of conflicts, deletions and expired leases.
func (e *Events) ObserveActivity(a wiring.Activity) { e.activity.Store(&a) }

// TxnDone reports the conflict or the deletions of a client's transaction.
func (e *Events) TxnDone(ctx context.Context, t *kv.Txn, res *kv.TxnResult) {
	isConflict := !res.Succeeded && !onlyReads(t.Success) && onlyReads(t.Failure)
	deleted := deletedKeys(t, res)
	if !isConflict && deleted == 0 {
		return
	}
	activity, caller := e.activity.Load(), kv.CallerOf(ctx)
	if activity == nil || caller == nil {
		return
	}
	by := wiring.Actor{Name: trust.Account(trust.AuthorName(caller)), Address: addressOf(ctx)}
	if isConflict {
		(*activity).Conflict(by)
	} else {
		(*activity).Deleted(by, deleted, res.Revision)
	}
}

// deletedKeys omits single keys that are deleted under a condition, as locks and queues do it.
func deletedKeys(t *kv.Txn, res *kv.TxnResult) (keys int64) {
	if !res.Succeeded {
		return 0
	}
	for i := range min(len(t.Success), len(res.Ops)) {
		op, result := &t.Success[i], &res.Ops[i]
		isRoutine := len(t.Compare) > 0 && len(op.End) == 0
		if op.Txn != nil && result.Txn != nil {
			keys += deletedKeys(op.Txn, result.Txn)
		} else if result.Deleted > 0 && !isRoutine && !bytes.HasPrefix(op.Key, []byte(benchPrefix)) {
			keys += result.Deleted
		}
	}
	return keys
}

// reportExpired reports the leases of an applied entry if their expiry has deleted keys. Only the
// leader does so, because a follower may be applying old entries.
func (m *observedMachine) reportExpired(e appliedEntry) {
	activity := m.events.activity.Load()
	if len(e.expiring) == 0 || activity == nil || m.events.role() != kv.LeaderRole.String() {
		return
	}
	deleted := e.keys - m.state.Status().Keys
	reported := map[string]bool{}
	for _, l := range e.expiring { // any order will do
		if deleted > 0 && !reported[l.Creator] && !m.state.HasLease(l.ID) {
			reported[l.Creator] = true
			(*activity).Expired(l.Creator, l.TTL, deleted)
		}
	}
}
