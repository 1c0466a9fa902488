package migrate

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/internal/retry"
	"github.com/concord-kv/concord/kv"
)

// errLeaseEnded means that a lease has expired or was revoked in the running source,
// which has also deleted its keys.
var errLeaseEnded = errors.New("the lease has ended")

// leases is the part of a Copier that copies leases to the target store. Each copy has the ID and
// the full TTL of the original. The remaining time is not used as the TTL, because every later
// renewal would then extend the lease by too little.
type leases struct {
	from Source
	to   kv.Store

	// mu is not held during calls to the stores.
	mu      sync.Mutex
	known   map[kv.LeaseID]kv.LeaseResult // leases of the source
	inUse   map[kv.LeaseID]bool           // leases that exist in the target
	granted int64
}

func newLeases(from Source, to kv.Store) *leases {
	return &leases{from: from, to: to, known: map[kv.LeaseID]kv.LeaseResult{}, inUse: map[kv.LeaseID]bool{}}
}

func (l *leases) counts() (inUse, granted int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return int64(len(l.inUse)), l.granted
}

// load reads the leases of the source.
func (l *leases) load(ctx context.Context) error {
	all, err := l.from.Leases(ctx)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, x := range all {
		l.known[x.ID] = x
	}
	return nil
}

func (l *leases) grantAll(ctx context.Context) error {
	l.mu.Lock()
	ids := make([]kv.LeaseID, 0, len(l.known))
	for id := range l.known {
		ids = append(ids, id)
	}
	l.mu.Unlock()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallelCalls)
	for _, id := range ids {
		group.Go(func() error {
			_, err := l.ensure(ctx, id)
			return err
		})
	}
	return group.Wait()
}

// ensure creates the lease in the target store if it does not exist there, and returns its ID. If
// the source does not have the lease, the result depends on the kind of source: ensure returns the
// ID 0 for a file, and errLeaseEnded for a running server.
func (l *leases) ensure(ctx context.Context, id kv.LeaseID) (kv.LeaseID, error) {
	if id == 0 {
		return 0, nil
	}
	l.mu.Lock()
	x, known := l.known[id]
	used := l.inUse[id]
	l.mu.Unlock()
	if used {
		return id, nil
	}
	if !known {
		source, running := l.from.(*storeSource)
		if !running {
			return 0, nil
		}
		var err error
		if x, err = source.TimeToLive(ctx, id, false); errors.Is(err, kv.ErrLeaseNotFound) {
			return 0, errLeaseEnded
		} else if err != nil {
			return 0, err
		}
	}
	_, err := l.to.Grant(ctx, kv.Grant{ID: id, TTL: x.TTL})
	fresh := err == nil
	if errors.Is(err, kv.ErrLeaseExists) {
		_, err = l.to.KeepAlive(ctx, id)
	}
	if err != nil {
		return 0, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.known[id], l.inUse[id] = x, true
	if fresh {
		l.granted++
	}
	return id, nil
}

// forget marks a lease as missing in the target store, so that the next ensure call creates it.
func (l *leases) forget(id kv.LeaseID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.inUse, id)
}

// keepAliveDuring renews the copied leases in the target store while the function work runs. It
// renews only leases that still exist on the source server.
func (l *leases) keepAliveDuring(ctx context.Context, work func(context.Context) error) error {
	source, running := l.from.(*storeSource)
	if !running {
		return work(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer cancel()
		return work(ctx)
	})
	group.Go(func() error {
		for retry.Sleep(ctx, l.pause()) {
			if err := l.renew(ctx, source); err != nil && ctx.Err() == nil {
				return err
			}
		}
		return nil
	})
	return group.Wait()
}

// pause returns the time between lease renewals. It is a third of the shortest TTL, but at least
// 0.5 seconds and at most 1 minute.
func (l *leases) pause() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	shortest := 3 * time.Minute
	for id := range l.inUse {
		shortest = min(shortest, l.known[id].TTL)
	}
	return max(shortest/3, 500*time.Millisecond)
}

func (l *leases) renew(ctx context.Context, source *storeSource) error {
	list, err := source.Store.Leases(ctx)
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallelCalls)
	for _, id := range list.IDs {
		l.mu.Lock()
		used := l.inUse[id]
		l.mu.Unlock()
		if !used {
			continue
		}
		group.Go(func() error {
			_, err := l.to.KeepAlive(ctx, id)
			if errors.Is(err, kv.ErrLeaseNotFound) {
				l.forget(id) // the next ensure grants it again
				return nil
			}
			return err
		})
	}
	return group.Wait()
}
