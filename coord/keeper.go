package coord

import (
	"context"
	"reflect"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/suspend"
	"github.com/concord-kv/concord/kv"
)

// suspendedTime returns the total time for which the machine was suspended. It is a variable so
// that tests can replace it.
var suspendedTime = suspend.Total

// leaseNow returns the current time for computing lease deadlines. Unlike Go's monotonic clock, it
// also advances while the machine is suspended. That is necessary because the lease's TTL keeps
// running in the store.
func leaseNow() time.Time { return time.Now().Add(suspendedTime()) }

// resumeCheck is the longest time between two checks of the lease deadlines. One long timer would
// not work, because Go's timers stop while the machine is suspended. After the machine resumes, an
// expired lease is noticed within resumeCheck.
const resumeCheck = 250 * time.Millisecond

// keepers contains, for each store, the keeper that renews its leases. The variable is global
// because [NewLease] receives only the store, and cannot attach state to it.
var keepers = keeperTable{byStore: map[kv.Leaser]*keeper{}}

type keeperTable struct {
	mu      sync.Mutex
	byStore map[kv.Leaser]*keeper
}

// keeper renews all leases of this process in one store.
type keeper struct {
	// Set when the keeper is created, then read only.
	store   kv.Leaser
	process process
	stop    context.CancelFunc // ends endWithStore

	mu     sync.Mutex // guards the following fields, and the times of all leases
	leases map[*Lease]struct{}
	timer  *time.Timer
	next   time.Time // when renewDue must run
}

func newKeeper(s kv.Leaser) *keeper {
	ctx, stop := context.WithCancel(context.Background())
	k := &keeper{store: s, process: thisProcess(), stop: stop, leases: map[*Lease]struct{}{}}
	if retry.Closed(s) != nil {
		go k.endWithStore(ctx)
	}
	return k
}

// endWithStore ends all leases when the store is closed, because nothing can renew them afterwards.
func (k *keeper) endWithStore(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-retry.Closed(k.store):
	}
	keepers.mu.Lock()
	defer keepers.mu.Unlock()
	k.mu.Lock()
	for l := range k.leases { // the order has no effect
		l.cancel(errClosed)
	}
	clear(k.leases)
	k.mu.Unlock()
	keepers.removeIdle(k)
}

// add starts the renewal of l.
func (t *keeperTable) add(s kv.Leaser, l *Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	shared := reflect.ValueOf(s).Comparable()
	var k *keeper
	if shared {
		k = t.byStore[s]
	}
	if k == nil {
		k = newKeeper(s)
		if shared {
			t.byStore[s] = k
		}
	}
	l.keeper = k
	k.mu.Lock()
	defer k.mu.Unlock()
	k.leases[l] = struct{}{}
	k.wakeAt(l.nextRenewal)
}

// maxTried is the maximum number of leases that a new lock tries when it looks for one to share.
const maxTried = 16

// borrow returns an existing lease that a new lock can share, or nil. It reserves the lock's key
// until [Lease.free] is called.
func (t *keeperTable) borrow(s kv.Leaser, ttl time.Duration, keyOf func(kv.LeaseID) string) *Lease {
	t.mu.Lock()
	k := t.byStore[s]
	t.mu.Unlock()
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	tried := 0
	for l := range k.leases { // any lease is suitable
		if l.acceptsLock(ttl) {
			reserved := l.reserve(keyOf(l.id))
			if reserved {
				return l
			}
		}
		tried++
		if tried == maxTried {
			return nil
		}
	}
	return nil
}

// acceptsLock reports whether a new lock with this TTL may share the lease l with other locks. The
// caller holds l.keeper.mu.
func (l *Lease) acceptsLock(ttl time.Duration) bool {
	if !l.shared || l.retired || l.requested != ttl {
		return false
	}
	// Check the deadline too. If the machine has just woken from sleep, the lease may have expired
	// although l.ctx is not canceled yet.
	return l.ctx.Err() == nil && leaseNow().Before(l.deadline)
}

// CloseIdleLeases revokes the unused leases that this process keeps for future locks and jobs in s.
// It takes at most two seconds, and also works if ctx has ended.
//
// Call it before exiting if your access token has a limit on leases. Otherwise, the unused leases
// count towards that limit until they expire.
func CloseIdleLeases(ctx context.Context, s kv.Leaser) {
	if !reflect.ValueOf(s).Comparable() {
		return
	}
	keepers.mu.Lock()
	k := keepers.byStore[s]
	keepers.mu.Unlock()
	if k == nil {
		return
	}
	var revocations sync.WaitGroup
	defer revocations.Wait()
	k.mu.Lock()
	defer k.mu.Unlock()
	for l := range k.leases { // the order has no effect
		if k.dropIfIdle(l) {
			revocations.Go(func() { revokeIdle(ctx, l) })
		}
	}
}

// dropIfIdle ends the renewal of a shared lease that no lock uses. The caller holds k.mu.
func (k *keeper) dropIfIdle(l *Lease) (dropped bool) {
	dropped = l.shared && len(l.keys) == 0
	if dropped {
		l.cancel(ErrReleased)
		delete(k.leases, l)
	}
	return dropped
}

func revokeIdle(ctx context.Context, l *Lease) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	_ = l.revoke(ctx) // if this fails, the lease expires
}

// remove ends the renewal of l. It has no effect if l was removed before.
func (t *keeperTable) remove(l *Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	k := l.keeper
	k.mu.Lock()
	delete(k.leases, l)
	k.mu.Unlock()
	t.removeIdle(k)
}

// removeIdle stops k and removes it from the table, if k has no more leases to renew. The caller
// holds t.mu.
func (t *keeperTable) removeIdle(k *keeper) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.leases) > 0 {
		return
	}
	k.stop()
	if k.timer != nil {
		k.timer.Stop()
		k.timer = nil
	}
	if reflect.ValueOf(k.store).Comparable() && t.byStore[k.store] == k {
		delete(t.byStore, k.store)
	}
}

// wakeAt schedules the next call of k.run no later than t. The caller holds k.mu.
func (k *keeper) wakeAt(t time.Time) {
	wait := min(t.Sub(leaseNow()), resumeCheck)
	switch {
	case k.timer == nil:
		k.timer = time.AfterFunc(wait, k.run)
	case t.Before(k.next):
		k.timer.Reset(wait)
	default:
		return
	}
	k.next = t
}

func (k *keeper) run() {
	if k.renewDue() {
		return
	}
	keepers.mu.Lock()
	defer keepers.mu.Unlock()
	keepers.removeIdle(k)
}

// renewDue renews the leases that are due, and drops those that are expired or no longer needed. It
// reports whether any leases remain.
func (k *keeper) renewDue() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.timer = nil
	now := leaseNow()
	if len(k.leases) > 0 && now.Before(k.next) { // the timer has fired early; see resumeCheck
		k.wakeAt(k.next)
		return true
	}
	var next time.Time
	for l := range k.leases { // the order has no effect: all are renewed at the same time
		if !now.Before(l.deadline) {
			l.cancel(errExpired)
			delete(k.leases, l)
			continue
		}
		// Allow a lease to be renewed a little early, so that several renewals happen together.
		earliestRenewal := l.nextRenewal.Add(-l.ttl / 6)
		due := !now.Before(earliestRenewal)
		if due && k.dropIfIdle(l) {
			l.renewals.Go(func() { revokeIdle(l.ctx, l) })
			continue
		}
		if due {
			l.nextRenewal = now.Add(l.ttl / 3)
			l.renewals.Go(func() { l.renew(now) })
		}
		for _, t := range [...]time.Time{l.nextRenewal, l.deadline} {
			if next.IsZero() || t.Before(next) {
				next = t
			}
		}
	}
	if !next.IsZero() {
		k.wakeAt(next)
	}
	return len(k.leases) > 0
}
