package locksapi

import (
	"context"
	"sync"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// While an HTTP client waits for a lock, its key has a short TTL that the member keeps renewing.
//
// This matters if the member crashes. The client does not know its lease ID yet, so it cannot clean
// up. Without the short TTL, its key could block the lock for hours.
const (
	provisionalTTL  = 6 * time.Second
	refreshInterval = provisionalTTL / 3
)

// acquire waits for the named lock on behalf of an HTTP client. If value is not nil, it campaigns
// in the named election instead.
func (s *clientStore) acquire(ctx context.Context, name string, value *string, options []coord.Option) (*coord.Lock, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var refresher sync.WaitGroup
	defer refresher.Wait()
	defer cancel(nil)
	if s.provisional {
		// While the client waits for the lock, keep renewing the short TTL of its lock key; see
		// provisionalTTL. A refusal would cost the client its place in the queue.
		refresher.Go(func() {
			for retry.Sleep(ctx, refreshInterval) {
				if err := s.refresh(workqueue.Started(ctx)); err != nil && !retry.Temporary(err) {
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

// refresh keeps a waiting client in the queue of a lock, by renewing the short TTL of the client's
// key.
func (s *clientStore) refresh(ctx context.Context) error {
	final := s.put.Load()
	if final == nil {
		return nil
	}
	res, err := s.member.Range(ctx, kv.Range{Key: final.Key})
	// Renew the lock key's TTL only if it still has one. The TTL is removed when the client
	// acquires the lock, and must not be set again after that.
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

// confirm is called once the lock is acquired. While the client was waiting, its lock key may have
// had a short TTL in addition to its lease. confirm removes this TTL, so that the key lasts as long
// as the lease.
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
