package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// keepAliveDuring renews the copied leases in the target store while the callback runs. If a source
// store is given, it renews only the leases that still exist there.
func (l *leases) keepAliveDuring(ctx context.Context, source kv.Leaser, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer cancel()
		if err := work(ctx); err != nil {
			return err
		}
		return l.renew(ctx, source) // fails if a lease has expired in the target, which has then lost keys
	})
	group.Go(func() error {
		for last := time.Now(); retry.Sleep(ctx, minPause); {
			pause := l.pause() // each new lease can shorten it
			if time.Since(last) < pause && len(l.byDeadline(isUrgent)) == 0 {
				continue
			}
			last = time.Now()
			dueBeforeNextRound := func(age, ttl time.Duration) bool { return age+pause >= renewalInterval(ttl) }
			if err := l.renewRound(ctx, source, l.byDeadline(dueBeforeNextRound)); err != nil && ctx.Err() == nil {
				return err
			}
		}
		return nil
	})
	return group.Wait()
}

const (
	minPause = 500 * time.Millisecond
	maxPause = time.Minute
	// renewalBatch is the number of renewals after which a round looks for urgent leases again.
	renewalBatch = 4 * maxParallelCalls
)

func renewalInterval(ttl time.Duration) time.Duration { return min(ttl/3, maxPause) }

func isUrgent(age, ttl time.Duration) bool { return age >= ttl/3 }

// pause returns the time between two rounds of renewals.
func (l *leases) pause() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	pause := maxPause
	for id := range l.inUse {
		pause = min(pause, renewalInterval(l.known[id].TTL))
	}
	return pause
}

// byDeadline returns the selected leases in the order in which they would expire in the target. age
// is the time since the last renewal.
func (l *leases) byDeadline(selects func(age, ttl time.Duration) bool) (ids []kv.LeaseID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	for id, r := range l.renewing {
		_, used := l.inUse[id]
		ttl := l.known[id].TTL
		if used && selects(ttl-r.deadline.Sub(now), ttl) {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b kv.LeaseID) int {
		return cmp.Or(l.renewing[a].deadline.Compare(l.renewing[b].deadline), cmp.Compare(a, b))
	})
	return ids
}

// renew renews all copied leases.
func (l *leases) renew(ctx context.Context, source kv.Leaser) error {
	return l.renewRound(ctx, source, l.byDeadline(func(_, _ time.Duration) bool { return true }))
}

// renewRound renews the pending leases. The round can outlast a short TTL, so each batch starts
// with the leases that have become urgent.
func (l *leases) renewRound(ctx context.Context, source kv.Leaser, pending []kv.LeaseID) error {
	if source != nil {
		if err := l.dropEnded(ctx, source, pending); err != nil {
			return fmt.Errorf("read the leases of the source: %w", err)
		}
	}
	renewed := map[kv.LeaseID]bool{}
	var urgent []kv.LeaseID
	var searchedAt time.Time
	for next := range slices.Chunk(pending, renewalBatch) {
		if time.Since(searchedAt) >= minPause { // a search visits all leases
			urgent = l.byDeadline(isUrgent)
			searchedAt = time.Now()
		}
		batch := slices.Clone(urgent[:min(len(urgent), renewalBatch)])
		urgent = urgent[len(batch):]
		for _, id := range batch {
			renewed[id] = true
		}
		for _, id := range next {
			if !renewed[id] {
				batch = append(batch, id)
			}
		}
		if err := forEachLease(ctx, batch, l.renewOne); err != nil {
			return err
		}
	}
	return nil
}

// dropEnded stops the renewal of those leases among ids that the source has lost. The source can
// use their IDs again.
func (l *leases) dropEnded(ctx context.Context, source kv.Leaser, ids []kv.LeaseID) error {
	existing, err := l.existing(ctx, source, ids)
	if err != nil {
		return err
	}
	slices.Sort(existing)
	unlisted := slices.DeleteFunc(slices.Clone(ids), func(id kv.LeaseID) bool {
		_, exists := slices.BinarySearch(existing, id)
		return exists
	})
	// The list of a lagging member of etcd lacks the newest leases, but a lookup asks the leader.
	found, err := lookUpLeases(ctx, source, unlisted)
	if err != nil {
		return err
	}
	exists := map[kv.LeaseID]bool{}
	for _, lease := range found {
		exists[lease.ID] = true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range unlisted {
		if !exists[id] {
			delete(l.renewing, id)
		}
	}
	return nil
}

// existing returns leases that the source has now, including all that are among ids.
func (l *leases) existing(ctx context.Context, source kv.Leaser, ids []kv.LeaseID) ([]kv.LeaseID, error) {
	if list, err := source.Leases(ctx); !l.canSkipList(err) {
		return list.IDs, err
	}
	found, err := lookUpLeases(ctx, source, ids)
	var existing []kv.LeaseID
	for _, lease := range found {
		existing = append(existing, lease.ID)
	}
	return existing, err
}

// renewOne renews a lease in the target store. It does nothing if the lease has not been copied to
// the target, or has ended in the source.
func (l *leases) renewOne(ctx context.Context, id kv.LeaseID) error {
	l.mu.Lock()
	_, used := l.inUse[id]
	_, renewing := l.renewing[id]
	l.mu.Unlock()
	if !used || !renewing {
		return nil
	}
	sent := time.Now()
	_, err := l.to.KeepAlive(ctx, id)
	missing := errors.Is(err, kv.ErrLeaseNotFound)
	if err != nil && !missing {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	expired := l.noteRenewal(id, sent, missing)
	if expired {
		return kv.Errorf(kv.Unavailable, "the lease %v has expired in the target, so its keys are missing; "+
			"an outage or a rate limit can delay its renewal", id)
	}
	if missing { // the next ensure grants it again
		delete(l.inUse, id)
		delete(l.renewing, id)
	}
	return nil
}
