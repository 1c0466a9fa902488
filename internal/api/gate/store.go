package gate

import (
	"cmp"
	"context"
	"iter"

	"github.com/concord-kv/concord/kv"
)

// callerStore is a store wrapper that authenticates the client again for each call. One check would
// not be enough, because a user can lose permissions during a long stream.
type callerStore struct {
	gate        *Gate
	credentials func(context.Context) Credentials
}

// Store returns a store that authenticates each call and enforces the storage quota. The callback
// extracts the credentials from the call's context. Authentication is skipped if the context
// already contains a caller.
func (g *Gate) Store(credentials func(context.Context) Credentials) kv.Store {
	return &callerStore{g, credentials}
}

func (s *callerStore) identify(ctx context.Context) (context.Context, error) {
	if kv.CallerOf(ctx) != nil {
		return ctx, nil
	}
	return s.gate.Identify(ctx, s.credentials(ctx))
}

func (s *callerStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.RangeResult{}, err
	}
	return s.gate.store.Range(ctx, r)
}

func (s *callerStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.TxnResult{}, s.rejection(&t, err)
	}
	return s.gate.store.Txn(ctx, t)
}

// rejection returns the error for a transaction whose caller is not authenticated. As in etcd, a
// validation error takes precedence over authErr.
func (s *callerStore) rejection(t *kv.Txn, authErr error) error {
	_, wrong := s.gate.cfg.Limits.CheckTxn(t)
	return cmp.Or(wrong, authErr)
}

func (s *callerStore) Compact(ctx context.Context, rev kv.Revision) (kv.Header, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.Header{}, err
	}
	return s.gate.store.Compact(ctx, rev)
}

func (s *callerStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	ctx, err := s.identify(ctx)
	if err != nil {
		return func(yield func(kv.WatchBatch, error) bool) { yield(kv.WatchBatch{}, err) }
	}
	return s.gate.store.Watch(ctx, w)
}

func (s *callerStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.LeaseResult{}, err
	}
	return s.gate.store.Grant(ctx, g)
}

func (s *callerStore) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.LeaseResult{}, err
	}
	return s.gate.store.KeepAlive(ctx, id)
}

func (s *callerStore) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.Header{}, err
	}
	return s.gate.store.Revoke(ctx, id)
}

func (s *callerStore) TimeToLive(ctx context.Context, id kv.LeaseID, keys bool) (kv.LeaseResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.LeaseResult{}, err
	}
	return s.gate.store.TimeToLive(ctx, id, keys)
}

func (s *callerStore) Leases(ctx context.Context) (kv.LeasesResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.LeasesResult{}, err
	}
	return s.gate.store.Leases(ctx)
}
