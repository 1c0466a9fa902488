package events

import (
	"bytes"
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// benchPrefix begins the keys of a benchmark, which deletes them at its end.
const benchPrefix = "_concord/bench/"

// ObserveActivity sets the receiver of denials, deletions and expired leases.
func (e *Events) ObserveActivity(a diagnosis.Activity) { e.activity.Store(&a) }

// actorOf returns the client of a request, and the receiver of its activity. The receiver is nil
// for the member's own requests.
func (e *Events) actorOf(ctx context.Context, key, end []byte) (diagnosis.Actor, diagnosis.Activity) {
	activity, caller := e.activity.Load(), kv.CallerOf(ctx)
	if activity == nil || caller == nil {
		return diagnosis.Actor{}, nil
	}
	return diagnosis.Actor{Name: trust.Account(trust.AuthorName(caller)), Address: addressOf(ctx), Key: key, End: end}, *activity
}

// TxnDone reports the deletions of a client's transaction, if they are many.
func (e *Events) TxnDone(ctx context.Context, t *kv.Txn, res *kv.TxnResult) {
	deleted := deletedKeys(t, res)
	if deleted < diagnosis.ManyKeys {
		return
	}
	_, key, end := firstOperation(t)
	if by, activity := e.actorOf(ctx, key, end); activity != nil {
		activity.Deleted(by, deleted, res.Revision)
	}
}

// TxnFailed is [Events.NoteDenial] for a transaction.
func (e *Events) TxnFailed(ctx context.Context, t *kv.Txn, err error) {
	action, key, end := firstOperation(t)
	isSingle := len(t.Compare)+len(t.Failure) == 0 && len(t.Success) == 1 && t.Success[0].Kind != kv.OpTxn
	if !isSingle {
		action = "run a transaction that would, among other things, " + action
	}
	e.NoteDenial(ctx, action, key, end, err)
}

// NoteDenial reports the keys of a request if err is a missing permission, which omits them.
func (e *Events) NoteDenial(ctx context.Context, action string, key, end []byte, err error) {
	if !errors.Is(err, kv.ErrPermissionDenied) || len(key) == 0 {
		return
	}
	if by, activity := e.actorOf(ctx, key, end); activity != nil {
		activity.Denied(by, action)
	}
}

// firstOperation describes what a valid transaction does first if its comparisons are true.
func firstOperation(t *kv.Txn) (action string, key, end []byte) {
	if len(t.Success) == 0 {
		return "", nil, nil
	}
	switch op := &t.Success[0]; {
	case op.Kind == kv.OpTxn:
		return firstOperation(op.Txn)
	case op.Kind == kv.OpRange:
		return "read", op.Range.Key, op.Range.End
	case op.PrevKV:
		return "read and change", op.Key, op.End
	case op.Kind == kv.OpDelete:
		return "delete", op.Key, op.End
	default:
		return "write", op.Key, nil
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

// reportExpired reports the leases of an applied entry if their expiry has deleted many keys. Only
// the leader does so, because a follower may be applying old entries.
func (m *observedMachine) reportExpired(e appliedEntry) {
	activity := m.events.activity.Load()
	if len(e.expiring) == 0 || activity == nil || m.events.role() != kv.LeaderRole.String() {
		return
	}
	deleted := e.keys - m.state.Status().Keys
	reported := map[string]bool{}
	for _, l := range e.expiring { // any order will do
		if deleted >= diagnosis.ManyKeys && !reported[l.Creator] && !m.state.HasLease(l.ID) {
			reported[l.Creator] = true
			(*activity).Expired(l.Creator, l.TTL, deleted)
		}
	}
}
