package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// errLeaseEnded means that a lease in the source store has expired or was revoked during the
// migration. The lease's keys no longer exist there.
var errLeaseEnded = errors.New("the lease has ended")

// leases copies leases to the target store, and keeps their IDs.
type leases struct {
	from Source
	to   kv.Store
	// all is false if only the leases of selected keys are copied.
	all bool

	// mu is not held during calls to the stores.
	mu      sync.Mutex
	known   map[kv.LeaseID]kv.LeaseResult // leases of the source
	inUse   map[kv.LeaseID]copied         // leases that exist in the target
	ended   map[kv.LeaseID]bool           // leases that the source is known to have lost
	granted int64
	// renewing contains the leases that the Copier keeps alive in the target. During Follow, a
	// lease is removed from the map when it expires or is revoked in the source.
	renewing map[kv.LeaseID]renewal
}

// copied describes a source lease that also exists in the target store. granted is true if the
// Copier has created it there since the last load.
type copied struct{ granted bool }

// renewal records when a copied lease will expire in the target store. If the lease disappears
// before that time, a client must have revoked it.
type renewal struct {
	deadline time.Time
	expired  bool // stays true after a new grant, which does not restore the keys
}

// noteRenewal records that a lease was granted or renewed in the target store, and reports whether
// the lease has ever expired there. The caller holds l.mu.
func (l *leases) noteRenewal(id kv.LeaseID, sent time.Time, wasMissing bool) (expired bool) {
	before, ok := l.renewing[id]
	expiredNow := ok && wasMissing && !time.Now().Before(before.deadline)
	expired = before.expired || expiredNow
	l.renewing[id] = renewal{deadline: sent.Add(l.known[id].TTL), expired: expired}
	return expired
}

func newLeases(p Plan) *leases {
	return &leases{
		from: p.From, to: p.To, all: len(p.Prefix) == 0,
		known: map[kv.LeaseID]kv.LeaseResult{}, inUse: map[kv.LeaseID]copied{}, renewing: map[kv.LeaseID]renewal{},
		ended: map[kv.LeaseID]bool{},
	}
}

func (l *leases) counts() (inUse, granted int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return int64(len(l.inUse)), l.granted
}

// canSkipList reports whether single lookups can replace the list of the source's leases, which has
// failed with err. etcd gives that list only to a user who can read the keys of each lease.
func (l *leases) canSkipList(err error) bool {
	return !l.all && errors.Is(err, kv.ErrPermissionDenied)
}

// read returns leases that the source has now, including all that are in use.
func (l *leases) read(ctx context.Context) ([]kv.LeaseResult, error) {
	found, err := l.from.Leases(ctx)
	source, running := l.from.(*storeSource)
	if !running || !l.canSkipList(err) {
		return found, err
	}
	l.mu.Lock()
	ids := slices.Sorted(maps.Keys(l.inUse))
	l.mu.Unlock()
	return lookUpLeases(ctx, source.Store, ids)
}

// load reads the leases of the source. If l.all is true, it creates them in the target.
func (l *leases) load(ctx context.Context) error {
	found, err := l.read(ctx)
	if err != nil {
		return fmt.Errorf("read the leases of the source: %w", err)
	}
	var ids []kv.LeaseID
	l.mu.Lock()
	for id := range l.inUse {
		l.inUse[id] = copied{}
		l.ended[id] = true
	}
	for _, lease := range found {
		l.known[lease.ID] = lease
		delete(l.ended, lease.ID)
		ids = append(ids, lease.ID)
	}
	l.mu.Unlock()
	if !l.all {
		return nil
	}
	ofMembers, err := memberLeases(ctx, l.from)
	if err != nil {
		return fmt.Errorf("read the source: %w", err)
	}
	ids = slices.DeleteFunc(ids, func(id kv.LeaseID) bool { return ofMembers[id] })
	return forEachLease(ctx, ids, func(ctx context.Context, id kv.LeaseID) error {
		_, err := l.ensure(ctx, id)
		return err
	})
}

func forEachLease(ctx context.Context, ids []kv.LeaseID, call func(context.Context, kv.LeaseID) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallelCalls)
	for _, id := range ids {
		group.Go(func() error { return call(ctx, id) })
	}
	return group.Wait()
}

// revokeEnded revokes the copies of the leases that have ended in the source. Otherwise a client
// could renew such a lease, and believe that it still has its keys. A lease that has keys in the
// target is left to expire.
func (l *leases) revokeEnded(ctx context.Context) error {
	l.mu.Lock()
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(l.inUse)), func(id kv.LeaseID) bool { return !l.ended[id] })
	l.mu.Unlock()
	return forEachLease(ctx, ids, func(ctx context.Context, id kv.LeaseID) error {
		lease, err := l.to.TimeToLive(ctx, id, true)
		if len(lease.Keys) > 0 {
			return nil
		}
		l.forget(id)
		if err == nil {
			_, err = l.to.Revoke(ctx, id)
		}
		if errors.Is(err, kv.ErrLeaseNotFound) {
			return nil
		}
		return err
	})
}

// expected returns the lease that the copy of a key with the lease id must have. ended is true if
// the key has no copy, because its lease had already ended.
func (l *leases) expected(id kv.LeaseID) (_ kv.LeaseID, ended bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, used := l.inUse[id]
	_, known := l.known[id]
	switch {
	case !used && l.ended[id]:
		return 0, true
	case !known: // see ensure
		return 0, false
	}
	return id, false
}

// maxMinimumTTL is the TTL up to which a target may extend a short lease. The minimum of etcd's API
// depends on the election timeout.
const maxMinimumTTL = 10 * time.Second

// compare adds the copied leases that the target lacks or has with another TTL to differences.
func (l *leases) compare(ctx context.Context, differences *DifferenceError) error {
	l.mu.Lock()
	ids := slices.Sorted(maps.Keys(l.inUse))
	l.mu.Unlock()
	return forEachLease(ctx, ids, func(ctx context.Context, id kv.LeaseID) error {
		got, err := l.to.TimeToLive(ctx, id, false)
		l.mu.Lock()
		defer l.mu.Unlock()
		want := l.known[id].TTL
		switch {
		case errors.Is(err, kv.ErrLeaseNotFound):
			differences.add("the lease %v is missing", id)
		case err != nil:
			return err
		case got.TTL < want || got.TTL > max(want, maxMinimumTTL):
			differences.add("the lease %v has the TTL %v instead of %v", id, got.TTL, want)
		}
		return nil
	})
}

// expiryPause is the wait between two attempts to create a lease in the target store, while an
// expired lease with the same ID has not been deleted there yet.
const expiryPause = 50 * time.Millisecond

// ensure creates the lease in the target store if it is missing there. It returns the lease ID to
// use for the copied keys, or errLeaseEnded if the lease has ended on the source server.
func (l *leases) ensure(ctx context.Context, id kv.LeaseID) (kv.LeaseID, error) {
	if id == 0 {
		return 0, nil
	}
	l.mu.Lock()
	lease, known := l.known[id]
	_, used := l.inUse[id]
	_, renewed := l.renewing[id] // false if the source uses the ID of an ended lease again
	l.mu.Unlock()
	if used && renewed {
		return id, nil
	}
	if !known {
		source, running := l.from.(*storeSource)
		// If the source is a database file rather than a running server, a key's lease can be
		// missing from it. Copy such a key without a lease.
		if !running {
			return 0, nil
		}
		var err error
		lease, err = source.TimeToLive(ctx, id, false)
		if errors.Is(err, kv.ErrLeaseNotFound) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.ended[id] = true
			return 0, errLeaseEnded
		}
		if err != nil {
			return 0, err
		}
	}
	sent := time.Now()
	// Grant the full TTL, not the remaining time. A shorter TTL would also apply to every later
	// renewal.
	_, err := l.to.Grant(ctx, kv.Grant{ID: id, TTL: lease.TTL})
	fresh := err == nil
	if errors.Is(err, kv.ErrLeaseExists) {
		_, err = l.to.KeepAlive(ctx, id)
	}
	if errors.Is(err, kv.ErrLeaseNotFound) && retry.Sleep(ctx, expiryPause) { // the lease of an earlier copy has just expired
		return l.ensure(ctx, id)
	}
	if err != nil {
		return 0, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.known[id] = lease
	delete(l.ended, id)
	l.inUse[id] = copied{granted: fresh}
	l.noteRenewal(id, sent, fresh)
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

// wasGranted reports whether this migration had to create the lease in the target store. If so, the
// caller must copy all of the lease's keys: the lease may have just expired in the target, which
// deletes the keys that were already copied.
func (l *leases) wasGranted(id kv.LeaseID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inUse[id].granted
}
