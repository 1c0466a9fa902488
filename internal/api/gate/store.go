package gate

import (
	"cmp"
	"context"
	"iter"

	"github.com/concord-kv/concord/kv"
)

// callerStore determines the caller again for each store call, because a user can lose rights during
// a long stream.
type callerStore struct {
	store    kv.Store
	limits   kv.Limits
	identify func(context.Context) (context.Context, error)
}

// Store returns a store that applies the quota, and identifies the caller of each call whose context
// has none. credentials returns the credentials of the request with the given context.
func (g *Gate) Store(credentials func(context.Context) Credentials) kv.Store {
	return &callerStore{g.store, g.cfg.Limits, func(ctx context.Context) (context.Context, error) {
		if kv.CallerOf(ctx) != nil {
			return ctx, nil
		}
		return g.Identify(ctx, credentials(ctx))
	}}
}

// Renewing returns a store for requests that last long, such as the wait for a lock. Like a watch,
// such a request continues after a change of users or roles, with the new permissions of its caller.
// It fails if its user was deleted or has a new password.
//
// The caller must have passed [Gate.IsCurrent] when the request started. The store does not add a
// caller to a context that has none.
func (g *Gate) Renewing(store kv.Store) kv.Store {
	return &callerStore{store, g.cfg.Limits, func(ctx context.Context) (context.Context, error) { return g.renew(ctx), nil }}
}

func (g *Gate) renew(ctx context.Context) context.Context {
	if g.IsCurrent(ctx) {
		return ctx
	}
	caller := *kv.CallerOf(ctx)
	caller.AuthRevision = g.auth.Auth().Revision // before the check; see Gate.caller
	if g.auth.Authorize(ctx, kv.AnyUser) != nil {
		return ctx // the store returns the error
	}
	return kv.WithCaller(ctx, caller)
}

// IsCurrent reports whether the store accepts the auth revision of the caller in ctx. It returns
// false for a caller with a certificate or a JSON Web Token, if users or roles have changed since
// the caller was authenticated.
func (g *Gate) IsCurrent(ctx context.Context) bool {
	c := kv.CallerOf(ctx)
	if g.auth == nil || c == nil || c.Token != 0 || c.AuthRevision == 0 {
		return true
	}
	auth := g.auth.Auth()
	return !auth.Enabled || c.AuthRevision >= auth.Revision
}

func (s *callerStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.RangeResult{}, err
	}
	return s.store.Range(ctx, r)
}

func (s *callerStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.TxnResult{}, s.rejection(&t, err)
	}
	return s.store.Txn(ctx, t)
}

// rejection returns the error for a transaction whose caller is not authenticated. As in etcd, this
// is the validation error if the transaction is invalid. Otherwise it is authErr.
func (s *callerStore) rejection(t *kv.Txn, authErr error) error {
	_, wrong := s.limits.CheckTxn(t)
	return cmp.Or(wrong, authErr)
}

func (s *callerStore) Compact(ctx context.Context, rev kv.Revision) (kv.Header, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.Header{}, err
	}
	return s.store.Compact(ctx, rev)
}

func (s *callerStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	ctx, err := s.identify(ctx)
	if err != nil {
		return func(yield func(kv.WatchBatch, error) bool) { yield(kv.WatchBatch{}, err) }
	}
	return s.store.Watch(ctx, w)
}

func (s *callerStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.LeaseResult{}, err
	}
	return s.store.Grant(ctx, g)
}

func (s *callerStore) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.LeaseResult{}, err
	}
	return s.store.KeepAlive(ctx, id)
}

func (s *callerStore) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.Header{}, err
	}
	return s.store.Revoke(ctx, id)
}

func (s *callerStore) TimeToLive(ctx context.Context, id kv.LeaseID, keys bool) (kv.LeaseResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.LeaseResult{}, err
	}
	return s.store.TimeToLive(ctx, id, keys)
}

func (s *callerStore) Leases(ctx context.Context) (kv.LeasesResult, error) {
	ctx, err := s.identify(ctx)
	if err != nil {
		return kv.LeasesResult{}, err
	}
	return s.store.Leases(ctx)
}
