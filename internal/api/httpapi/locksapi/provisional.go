package locksapi

import (
	"context"
	"sync"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// The lease of a client that waits for a lock can last hours, and the client does not know the lease ID yet. If the member fails,
// nobody revokes the lease. Therefore the client's lock key also has the short TTL [provisionalTTL]. The member restarts this TTL by
// writing the key again once per [refreshInterval].
const (
	provisionalTTL  = 6 * time.Second
	refreshInterval = provisionalTTL / 3
)

// acquire waits for a lock. If value is not nil, it campaigns in an election instead. While it waits, it regularly restarts the
// short TTL of the client's key, if the key has one; see provisionalTTL.
func (s *clientStore) acquire(ctx context.Context, name string, value *string, options []coord.Option) (*coord.Lock, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var refresher sync.WaitGroup
	defer refresher.Wait()
	defer cancel(nil)
	if s.provisional {
		refresher.Go(func() {
			for retry.Sleep(ctx, refreshInterval) {
				if err := s.refresh(ctx); err != nil && !retry.Temporary(err) {
					cancel(err)
				}
			}
		})
	}
	if value != nil {
		return coord.NewElection(s, name, options...).Campaign(ctx, *value)
	}
	return coord.Acquire(ctx, s, name, options...)
}

// refresh restarts the short TTL that the lock key has while its client waits. It has no effect if the key is missing, or if the method
// confirm has removed the TTL. Otherwise a canceled refresh that the store executes late could put the TTL back on the key of an acquired
// lock.
func (s *clientStore) refresh(ctx context.Context) error {
	final := s.put.Load()
	if final == nil {
		return nil
	}
	res, err := s.member.Range(ctx, kv.Range{Key: final.Key})
	if err != nil || len(res.KVs) == 0 || res.KVs[0].Expires == 0 {
		return err
	}
	put := *final
	put.TTL = provisionalTTL
	_, err = s.member.Txn(ctx, kv.Txn{
		Compare: []kv.Compare{{Key: put.Key, Target: kv.CompareMod, Number: int64(res.KVs[0].ModRevision)}},
		Success: []kv.Op{put},
	})
	return err
}

// confirm removes the TTL from the key of an acquired lock. The key then exists as long as its lease.
func (s *clientStore) confirm(ctx context.Context, l *coord.Lock) error {
	if !s.provisional {
		return nil
	}
	res, err := s.Store.Txn(ctx, kv.Txn{Compare: []kv.Compare{l.Held()}, Success: []kv.Op{*s.put.Load()}})
	if err == nil && !res.Succeeded {
		return kv.WithNextStep(coord.ErrLost, "send the request again")
	}
	return err
}
