package gate

import (
	"context"
	"errors"
	"iter"

	"github.com/concord-kv/concord/kv"
)

// IsCurrent reports whether the store still accepts the auth revision of the caller in ctx. Each
// change of users or roles starts a new auth revision.
func (g *Gate) IsCurrent(ctx context.Context) bool {
	c := kv.CallerOf(ctx)
	// Skip the check unless the caller uses a certificate or a JSON Web Token. Other callers do not
	// depend on the auth revision.
	if g.auth == nil || c == nil || c.Token != 0 || c.AuthRevision == 0 {
		return true
	}
	auth := g.auth.Auth()
	return !auth.Enabled || c.AuthRevision >= auth.Revision
}

// Renewing wraps a store so that long requests, such as waiting for a lock, do not fail with
// [kv.ErrAuthOldRevision] when users or roles change. A request continues with its new permissions,
// unless its user was deleted or has a new password.
//
// Use it only for authenticated requests for which [Gate.IsCurrent] was true at their start.
func (g *Gate) Renewing(store kv.Store) kv.Store {
	return &renewingStore{g, store}
}

// renew updates the caller in ctx to the current auth revision, if its credentials are still valid.
// It reports whether it has changed anything.
func (g *Gate) renew(ctx context.Context) (_ context.Context, renewed bool) {
	if g.IsCurrent(ctx) {
		return ctx, false
	}
	caller := *kv.CallerOf(ctx)
	caller.AuthRevision = g.auth.Auth().Revision // before the check; see Gate.caller
	if g.auth.Authorize(ctx, kv.AnyUser) != nil {
		return ctx, false
	}
	return kv.WithCaller(ctx, caller), true
}

// withRenewal runs the callback with the caller's auth revision brought up to date. It retries
// after [kv.ErrAuthOldRevision], which is safe because a rejected call has no effect.
func withRenewal[R any](ctx context.Context, g *Gate, call func(context.Context) (R, error)) (R, error) {
	ctx, _ = g.renew(ctx)
	for {
		res, err := call(ctx)
		again := errors.Is(err, kv.ErrAuthOldRevision)
		if again {
			ctx, again = g.renew(ctx)
		}
		if !again {
			return res, err
		}
	}
}

type renewingStore struct {
	gate  *Gate
	store kv.Store
}

// Watch starts a watch, and retries if the start fails because of an outdated auth revision. Later
// errors need no retry, because a running watch does not check the auth revision.
func (s *renewingStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		_, err := withRenewal(ctx, s.gate, func(ctx context.Context) (none struct{}, _ error) {
			started := false
			for batch, err := range s.store.Watch(ctx, w) {
				if !started && errors.Is(err, kv.ErrAuthOldRevision) {
					return none, err
				}
				started = true
				if !yield(batch, err) {
					break
				}
			}
			return none, nil
		})
		if err != nil {
			yield(kv.WatchBatch{}, err)
		}
	}
}

func (s *renewingStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	return withRenewal(ctx, s.gate, func(ctx context.Context) (kv.RangeResult, error) { return s.store.Range(ctx, r) })
}

func (s *renewingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return withRenewal(ctx, s.gate, func(ctx context.Context) (kv.TxnResult, error) { return s.store.Txn(ctx, t) })
}

func (s *renewingStore) Compact(ctx context.Context, rev kv.Revision) (kv.Header, error) {
	return withRenewal(ctx, s.gate, func(ctx context.Context) (kv.Header, error) { return s.store.Compact(ctx, rev) })
}

func (s *renewingStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	return withRenewal(ctx, s.gate, func(ctx context.Context) (kv.LeaseResult, error) { return s.store.Grant(ctx, g) })
}

func (s *renewingStore) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	return withRenewal(ctx, s.gate, func(ctx context.Context) (kv.LeaseResult, error) { return s.store.KeepAlive(ctx, id) })
}

func (s *renewingStore) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	return withRenewal(ctx, s.gate, func(ctx context.Context) (kv.Header, error) { return s.store.Revoke(ctx, id) })
}

func (s *renewingStore) TimeToLive(ctx context.Context, id kv.LeaseID, keys bool) (kv.LeaseResult, error) {
	return withRenewal(ctx, s.gate, func(ctx context.Context) (kv.LeaseResult, error) { return s.store.TimeToLive(ctx, id, keys) })
}

func (s *renewingStore) Leases(ctx context.Context) (kv.LeasesResult, error) {
	return withRenewal(ctx, s.gate, func(ctx context.Context) (kv.LeasesResult, error) { return s.store.Leases(ctx) })
}
