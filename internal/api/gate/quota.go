package gate

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/concord-kv/concord/kv"
)

// The overhead in bytes that a put or a lease adds to the quota (etcd: server/storage/quota.go).
const (
	putCost   = 256
	grantCost = 64
)

// quotaStore rejects writes that would exceed the quota. It then raises the
// alarm NOSPACE, so that all members reject requests that add data.
type quotaStore struct {
	kv.Store
	gate *Gate
	max  int64

	// unchecked is how many bytes this member may write before it checks the quota again. It starts
	// at only 1/8 of the free space, because other members accept writes too.
	unchecked atomic.Int64
}

func (g *Gate) withQuota(store kv.Store) kv.Store {
	if g.cfg.Quota <= 0 || g.cfg.Capabilities.Alarms == nil {
		return store
	}
	return &quotaStore{Store: store, gate: g, max: g.cfg.Quota}
}

func (q *quotaStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if err := q.reserve(ctx, txnCost(&t)); err != nil {
		return kv.TxnResult{}, err
	}
	return q.Store.Txn(ctx, t)
}

func (q *quotaStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	if err := q.reserve(ctx, grantCost); err != nil {
		return kv.LeaseResult{}, err
	}
	return q.Store.Grant(ctx, g)
}

// reserve returns nil if the store can grow by cost bytes without exceeding the quota.
// Otherwise it raises the alarm NOSPACE and returns an error.
func (q *quotaStore) reserve(ctx context.Context, cost int64) error {
	if cost == 0 || q.unchecked.Add(-cost) > 0 {
		return nil
	}
	st := q.gate.cfg.Cluster.Status()
	left := q.max - StoreSize(&st) - cost
	if left > 0 {
		q.unchecked.Store(left / 8)
		return nil
	}
	q.unchecked.Store(0)
	// The quota is used up. Authenticate the caller before going on, so that an unauthenticated
	// client cannot raise the NOSPACE alarm.
	if err := q.checkUser(ctx); err != nil {
		return err
	}
	if st.Role == kv.LearnerRole { // a learner must not stop the writes of the cluster
		return kv.ErrNoSpace
	}
	a := kv.Alarm{Member: st.Member, Type: kv.AlarmNoSpace}
	if !slices.Contains(q.gate.cfg.Capabilities.Alarms.Alarms(), a) {
		// Raise the NOSPACE alarm without the caller's identity, because the caller may lack
		// permission to set alarms. Ignore the error: the caller's write is rejected in any case.
		_, _ = q.gate.cfg.Capabilities.Alarms.SetAlarm(kv.WithoutCaller(ctx), a, true)
	}
	return kv.ErrNoSpace
}

func (q *quotaStore) checkUser(ctx context.Context) error {
	if q.gate.auth != nil {
		return q.gate.auth.Authorize(ctx, kv.AnyUser)
	}
	_, err := q.gate.cfg.Cluster.Members(ctx)
	return err
}

// StoreSize returns the number of bytes that count against the storage quota. This includes the
// keys, their values and their history.
func StoreSize(st *kv.Status) int64 { return st.LiveBytes + st.HistoryBytes + st.Keys*putCost }

// txnCost returns the maximum number of bytes that t can add to the store: the cost of t.Success or
// of t.Failure, whichever is larger.
func txnCost(t *kv.Txn) int64 { return max(opsCost(t.Success), opsCost(t.Failure)) }

func opsCost(ops []kv.Op) (cost int64) {
	for i := range ops {
		switch op := &ops[i]; op.Kind {
		case kv.OpPut:
			cost += putCost + int64(len(op.Key)+len(op.Value))
		case kv.OpTxn:
			cost += txnCost(op.Txn)
		}
	}
	return cost
}
