package etcdapi

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/kv"
)

// waitingStore applies a [waitPolicy] to each call of a store. Watches need no leader. It also adds
// the author to reads and transactions; [API.authorize] and [authServer.change] add it to other
// calls.
type waitingStore struct {
	kv.Store
	api    *API
	policy waitPolicy
}

// storeFor returns the store for a request. Concord's clients set the field wanted in each request
// for keys and leases.
func (a *API) storeFor(wanted bool) waitingStore {
	if wanted {
		return a.store.atOnce()
	}
	return a.store
}

// atOnce returns a store that never waits for a leader.
func (s waitingStore) atOnce() waitingStore {
	s.policy = noWait
	return s
}

// forSize returns the store for a write of this size. Above etcd's default limit for a request, a
// write has no timeout, because it might never succeed on a slow network.
func (s waitingStore) forSize(bytes int) waitingStore {
	if s.policy == likeEtcd && bytes > maxChunk {
		s.policy = leaderOnly
	}
	return s
}

func (s waitingStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.policy == likeEtcd && r.Level == kv.Eventual {
		s.policy = leaderOnly // saves a timer
	}
	res, err := withLeader(s.api.withAddress(ctx), s.api, s.policy, readCall, func(ctx context.Context) (kv.RangeResult, error) {
		return s.Store.Range(ctx, r)
	})
	// The member reports a timeout if [API.whileUseful] interrupts a call. Only a write needs that
	// error, because its outcome is unknown.
	if errors.Is(err, kv.ErrTimeout) && status.Code(context.Cause(ctx)) == codes.Unavailable {
		return res, context.Cause(ctx)
	}
	return res, err
}

func (s waitingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	kind := logCall
	if t.ReadOnly() {
		kind = readCall
	}
	return withLeader(withAuthor(ctx), s.api, s.policy, kind, func(ctx context.Context) (kv.TxnResult, error) {
		return s.Store.Txn(ctx, t)
	})
}

func (s waitingStore) Compact(ctx context.Context, rev kv.Revision) (kv.Header, error) {
	return withLeader(ctx, s.api, s.policy, logCall, func(ctx context.Context) (kv.Header, error) {
		return s.Store.Compact(ctx, rev)
	})
}

func (s waitingStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	return withLeader(ctx, s.api, s.policy, logCall, func(ctx context.Context) (kv.LeaseResult, error) {
		return s.Store.Grant(ctx, g)
	})
}

func (s waitingStore) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	return withLeader(ctx, s.api, s.policy, leaseCall, func(ctx context.Context) (kv.LeaseResult, error) {
		return s.Store.KeepAlive(ctx, id)
	})
}

func (s waitingStore) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	return withLeader(ctx, s.api, s.policy, logCall, func(ctx context.Context) (kv.Header, error) {
		return s.Store.Revoke(ctx, id)
	})
}

func (s waitingStore) TimeToLive(ctx context.Context, id kv.LeaseID, keys bool) (kv.LeaseResult, error) {
	return withLeader(ctx, s.api, s.policy, leaseCall, func(ctx context.Context) (kv.LeaseResult, error) {
		return s.Store.TimeToLive(ctx, id, keys)
	})
}

func (s waitingStore) Leases(ctx context.Context) (kv.LeasesResult, error) {
	return withLeader(ctx, s.api, s.policy, readCall, func(ctx context.Context) (kv.LeasesResult, error) {
		return s.Store.Leases(ctx)
	})
}
