package etcdapi

import (
	"context"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/kv"
)

// Alarm lists, raises or clears alarms.
func (s *maintenanceServer) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	if s.caps.Alarms == nil {
		return nil, rpctypes.ErrGRPCNotCapable
	}
	asked := kv.Alarm{Member: kv.MemberID(r.MemberID), Type: kv.AlarmType(r.Alarm)}
	resp := new(pb.AlarmResponse)
	switch r.Action {
	case pb.AlarmRequest_GET:
		// As in etcd, the response must include all earlier changes of alarms. Calling Members
		// ensures this, because Members does a linearizable read.
		if _, err := s.cluster.Members(ctx); err != nil {
			return nil, toStatus(err)
		}
		for _, a := range s.caps.Alarms.Alarms() {
			if asked.Type == kv.AlarmAny || int32(asked.Type) == int32(fromAlarm(a).Alarm) {
				resp.Alarms = append(resp.Alarms, fromAlarm(a))
			}
		}
	case pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE:
		if asked.Type < 0 {
			return nil, rpctypes.ErrGRPCNotCapable
		}
		raised := r.Action == pb.AlarmRequest_ACTIVATE
		changed, err := s.caps.Alarms.SetAlarm(ctx, asked, raised)
		if asked.Type == kv.AlarmCorrupt && !raised && err == nil {
			var too bool // clients see both types as CORRUPT
			too, err = s.caps.Alarms.SetAlarm(ctx, kv.Alarm{Member: asked.Member, Type: kv.AlarmDataMismatch}, false)
			changed = changed || too
		}
		if err != nil {
			return nil, toStatus(err)
		}
		if changed || raised && asked.Type != kv.AlarmAny {
			resp.Alarms = []*pb.AlarmMember{fromAlarm(asked)}
		}
	}
	resp.Header = s.header(s.currentHeader(), false)
	return resp, nil
}

func fromAlarm(a kv.Alarm) *pb.AlarmMember {
	if a.Type == kv.AlarmDataMismatch {
		a.Type = kv.AlarmCorrupt
	}
	return &pb.AlarmMember{MemberID: uint64(a.Member), Alarm: pb.AlarmType(a.Type)}
}

func (a *API) alarmTexts() (texts []string) {
	if a.caps.Alarms != nil {
		for _, alarm := range a.caps.Alarms.Alarms() {
			texts = append(texts, fromAlarm(alarm).String())
		}
	}
	return texts
}

// The overhead in bytes that a put or a lease adds to the quota (etcd: server/storage/quota.go).
const (
	putCost   = 256
	grantCost = 64
)

// quotaStore rejects writes that would exceed the quota. It then raises the
// alarm NOSPACE, so that all members reject requests that add data.
type quotaStore struct {
	kv.Store
	api *API
	max int64

	// unchecked is the number of bytes that this member may write before it checks the quota again.
	// A check sets the field to only 1/8 of the free quota, because other members also write.
	unchecked atomic.Int64
}

func (a *API) withQuota(store kv.Store) kv.Store {
	if a.opts.Quota <= 0 || a.caps.Alarms == nil {
		return store
	}
	return &quotaStore{Store: store, api: a, max: a.opts.Quota}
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
	st := q.api.cluster.Status()
	left := q.max - storeSize(&st) - cost
	if left > 0 {
		q.unchecked.Store(left / 8)
		return nil
	}
	q.unchecked.Store(0)
	// Check the caller first, so that an unauthenticated client cannot raise the alarm.
	if err := q.checkUser(ctx); err != nil {
		return err
	}
	a := kv.Alarm{Member: st.Member, Type: kv.AlarmNoSpace}
	if !slices.Contains(q.api.caps.Alarms.Alarms(), a) {
		// Raise the alarm even if the caller has no right to do so. Ignore an error of
		// SetAlarm: the caller's write is rejected anyway.
		_, _ = q.api.caps.Alarms.SetAlarm(kv.WithoutCaller(ctx), a, true)
	}
	return kv.ErrNoSpace
}

func (q *quotaStore) checkUser(ctx context.Context) error {
	if q.api.caps.Auth != nil {
		return q.api.caps.Auth.Authorize(ctx, kv.AnyUser)
	}
	_, err := q.api.cluster.Members(ctx)
	return err
}

// storeSize returns the size of keys, values and history, which the quota limits.
func storeSize(st *kv.Status) int64 { return st.LiveBytes + st.HistoryBytes + st.Keys*putCost }

// txnCost returns the maximum number of bytes that t can add to the store: the cost of
// its larger branch.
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
