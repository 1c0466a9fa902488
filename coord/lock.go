package coord

import (
	"cmp"
	"context"
	"errors"
	"math"
	"reflect"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/turn"
	"github.com/concord-kv/concord/kv"
)

// Lock is a lock that this process holds. Its methods are safe for concurrent use.
type Lock struct {
	// Set by Acquire, then read only.
	place place
	lease *Lease
	// ownsLease is true if the lease belongs only to this lock. Release then revokes the lease.
	ownsLease bool
	ctx       context.Context
	cancel    context.CancelCauseFunc
	detach    func() bool // after this call, the end of the lease's context no longer cancels ctx

	// guardTimer starts [Lock.guard] after guardDelay. It is nil until the lock is acquired.
	guardTimer *time.Timer
	guards     sync.WaitGroup
	// createUnknown is true if any request to create the lock's key had an unknown outcome. The
	// store may still execute that request later.
	createUnknown bool
	// deleted is true if the lock's key is already deleted, so that Release need not delete it.
	deleted     bool
	releaseOnce turn.Once
}

// guardDelay is the time after which a lock holder starts to watch its key for deletion. Locks that
// are released earlier need no watch.
const guardDelay = 200 * time.Millisecond

// Acquire waits until this process holds the lock with the given name. ctx limits only the wait;
// the context of the lock continues until [Lock.Release] or until the lock is lost.
//
// If the lease of a waiting client expires, Acquire returns [ErrLost] immediately, unless
// [KeepWaiting] is set. If Acquire returns an error, this process does not hold the lock and does
// not wait for it.
func Acquire(ctx context.Context, s kv.Store, name string, opts ...Option) (*Lock, error) {
	o := newOptions(opts)
	if err := o.check(name); err != nil {
		return nil, err
	}
	r, err := newRecord(&o)
	if err != nil {
		return nil, err
	}
	return acquire(ctx, s, name, r.encode, &o)
}

// acquire waits until this process holds the named lock. The callback supplies the value to store
// in the lock's key.
func acquire(ctx context.Context, s kv.Store, name string, value func(*process) []byte, o *options) (*Lock, error) {
	return throughOutages(ctx, s, o, name, func() (*Lock, error) { return acquireOnce(ctx, s, name, value, o) })
}

func acquireOnce(ctx context.Context, s kv.Store, name string, value func(*process) []byte, o *options) (*Lock, error) {
	for tries := 1; ; tries++ {
		l, err := newLock(ctx, s, o, func(id kv.LeaseID) string { return lockKey(name, id) })
		if err != nil {
			return nil, err
		}
		l.place.name = name
		l.place.limit = o.slots
		if o.slots == shared {
			l.place.limit = math.MaxInt
		}
		err = l.queue(retry.Paced(ctx), value(&l.lease.keeper.process), o.try)
		if err == nil {
			return l, nil
		}
		_ = l.Release(ctx) // if this fails, the lease expires
		// Retry with another lease if the lease was revoked before the lock's key was created. This
		// can happen because several locks share a lease.
		revokedBeforeEntry := l.place.created == 0 && errors.Is(err, errRevoked)
		mayChangeLease := o.lease == nil && tries < maxTried
		if !revokedBeforeEntry || !mayChangeLease {
			return nil, err
		}
	}
}

// newLock returns a Lock without creating its key in the store. The function keyOf returns the name
// of this key for a lease ID.
func newLock(ctx context.Context, s kv.Store, o *options, keyOf func(kv.LeaseID) string) (l *Lock, err error) {
	l = &Lock{lease: o.lease}
	var reserved, abandoned bool
	switch {
	case l.lease != nil:
		reserved, abandoned = l.lease.lockAndReserve(keyOf(l.lease.id))
		if !reserved {
			return nil, kv.Errorf(kv.Exists, "lease %v is already in use for the key %q; use another lease", l.lease.id, keyOf(l.lease.id))
		}
	case kv.CallerOf(ctx) != nil || !reflect.ValueOf(s).Comparable():
		// This lock cannot share a lease, for one of two reasons:
		//   - It belongs to a specific user, whose permissions may differ from those of others.
		//   - Its store is not comparable, and so cannot be a key in the map of shared leases.
		l.ownsLease = true
		l.lease, err = NewLease(ctx, s, o.ttl)
	default:
		l.lease, err = leaseFor(ctx, s, o.ttl, keyOf)
	}
	if err != nil {
		return nil, err
	}
	l.place = place{store: s, key: []byte(keyOf(l.lease.id)), inherited: abandoned}
	l.createUnknown = abandoned
	l.ctx, l.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	l.detach = context.AfterFunc(l.lease.ctx, func() { l.cancel(context.Cause(l.lease.ctx)) })
	return l, nil
}

// create runs the callback, which must create the lock's key and set l.place.created. It retries
// the callback after temporary errors.
func (l *Lock) create(ctx context.Context, put func() error) error {
	return l.retry(ctx, func() error {
		if l.place.inherited {
			l.place.created = 0
			if err := l.deleteCurrent(ctx); err != nil {
				return err
			}
		}
		err := put()
		if err == nil {
			return nil
		}
		if errors.Is(err, kv.ErrRequestTooOld) { // the store has not retained the result; a new request finds the key
			err = kv.ErrUnavailable
		}
		if retry.Temporary(err) || ctx.Err() != nil {
			l.createUnknown = true
		}
		if errors.Is(err, kv.ErrLeaseNotFound) {
			l.lease.setRevoked() // so that no other lock uses it
		}
		return err
	})
}

func (l *Lock) startGuard() {
	l.guards.Add(1)
	l.guardTimer = time.AfterFunc(guardDelay, l.guard)
}

// queue adds this client to the lock's wait queue, and waits until the client holds the lock.
func (l *Lock) queue(ctx context.Context, value []byte, try bool) error {
	ctx, cancel := joined(ctx, l.ctx)
	defer cancel()
	var blocking []kv.KeyValue
	var at kv.Revision
	err := l.create(ctx, func() (err error) {
		blocking, at, err = l.place.enter(ctx, l.lease.id, value, try)
		return err
	})
	for err == nil && len(blocking) > 0 {
		if try {
			return ErrHeld
		}
		err = l.retry(ctx, func() error {
			if err := waitAny(ctx, l.place.wakeups(blocking, at)); err != nil {
				return err
			}
			keys, revision, err := l.place.readAgain(ctx, blocking)
			if err != nil {
				// Keep the old list of blocking keys. A failed read returns an empty list, which
				// would mean that this client holds the lock.
				return err
			}
			blocking = keys
			at = revision
			return nil
		})
	}
	if err == nil {
		l.startGuard()
	}
	return cmp.Or(err, l.ended())
}

// ended returns why this process no longer holds the lock, or nil. Call it before a caller receives
// the lock. It reads the clock, because the contexts end a moment later, in other goroutines.
func (l *Lock) ended() error {
	err := cmp.Or(context.Cause(l.lease.ctx), context.Cause(l.ctx))
	if err == nil && !time.Now().Before(l.lease.Deadline()) {
		return errExpired
	}
	return err
}

// retry calls f until it succeeds, fails permanently or ctx ends.
func (l *Lock) retry(ctx context.Context, f func() error) error {
	err := retry.Do(ctx, backoff(l.place.store), f)
	if errors.Is(err, kv.ErrLeaseNotFound) {
		return errRevoked
	}
	return err
}

// guard watches the lock's key, and cancels the lock's context if the key is deleted.
func (l *Lock) guard() {
	defer l.guards.Done()
	at := l.place.created
	var err error
	for err == nil {
		err = l.retry(l.ctx, func() (err error) {
			if err := l.place.waitLoss(l.ctx, at); err != nil {
				return err
			}
			at, err = l.place.check(l.ctx)
			return err
		})
	}
	l.cancel(err) // no effect if the context has ended
}

// Context returns a context that ends when the lock is lost or released. It ends before another
// client can acquire the lock. [context.Cause] then returns an error that wraps [ErrLost] or
// [ErrReleased].
func (l *Lock) Context() context.Context { return l.ctx }

// Lease returns the lease of the lock. Other locks of this process with the same store and TTL can
// share this lease. [Lease.Close] ends all of them, and keys that are attached to the lease can
// outlive [Lock.Release]. For a lease that belongs to one lock, use [NewLease] and [WithLeaseOf].
func (l *Lock) Lease() *Lease { return l.lease }

// Key returns the key of this client in the store. It exists as long as the client holds the
// lock.
func (l *Lock) Key() string { return string(l.place.key) }

// Token returns the fencing token, which is the create revision of the key. Each later holder
// of the lock has a higher token.
func (l *Lock) Token() kv.Revision { return l.place.created }

// Held returns the condition that this client still holds the lock. A transaction with this
// condition changes nothing after the lock was lost; see also [Fenced].
func (l *Lock) Held() kv.Compare { return createdAt(l.place.key, l.place.created) }

// Release ends the context of the lock and releases the lock. If ctx has already ended,
// Release has its own time limit of five seconds. If Release returns an error, the lock is
// released when its lease expires.
func (l *Lock) Release(ctx context.Context) error {
	waiting, cancel := forCleanup(ctx) // limits the wait for another call
	defer cancel()
	return l.releaseOnce.Do(waiting, func() error {
		// Cancel the lock's context first, to tell the holder to stop its work. As soon as the key
		// is deleted, another client can acquire the lock.
		l.cancel(ErrReleased)
		l.detach()
		if l.guardTimer != nil && l.guardTimer.Stop() {
			l.guards.Done() // guard was not started
		}
		defer l.guards.Wait()
		return l.releaseInStore(ctx)
	})
}

// releaseInStore removes the lock's key from the store, and ends the lock's use of its lease.
func (l *Lock) releaseInStore(ctx context.Context) error {
	if l.ownsLease {
		return l.lease.Close(ctx)
	}
	if l.lease.ctx.Err() != nil {
		return nil // the store deletes the key with the lease
	}
	neverCreated := l.place.created == 0 && !l.createUnknown
	if l.deleted || neverCreated {
		l.lease.free(ctx, l.place.key, nil)
		return nil
	}
	err := l.deleteKey(ctx)
	// Even after a successful deletion, a delayed put can still create the lock's key.
	keyMayRemain := err != nil || l.createUnknown
	// If the lock's key may still exist, retry its deletion at each lease renewal. The key would
	// not expire by itself, because other locks can keep its lease alive.
	if keyMayRemain {
		l.lease.free(ctx, l.place.key, l.place.store)
	} else {
		l.lease.free(ctx, l.place.key, nil)
	}
	return err
}

// deleteKey deletes the key of the lock, unless the key was meanwhile deleted and created again for
// another Lock. It retries until the lease expires.
func (l *Lock) deleteKey(ctx context.Context) error {
	ctx, cancel := forCleanup(ctx)
	defer cancel()
	ctx, cancel = context.WithDeadline(ctx, l.lease.Expires())
	defer cancel()
	return l.retry(ctx, func() error {
		err := l.deleteCurrent(retry.Unpaced(ctx))
		if errors.Is(err, kv.ErrRateLimited) && l.lease.retireIfUsedOnce() { // revocations have their own limit
			return l.lease.Close(ctx)
		}
		return err
	})
}

// deleteCurrent makes one attempt to delete the lock's key.
func (l *Lock) deleteCurrent(ctx context.Context) error {
	p := l.place
	if p.created == 0 { // the outcome of the creation is unknown
		if err := p.find(ctx, l.lease.id); err != nil {
			return err
		}
	}
	return p.delete(ctx)
}

// deleteIf returns a transaction that deletes a lock's key if the given comparison is true. The
// comparison must prove that the key still belongs to this lock. By the time the request arrives, a
// newer lock of this or another process may use the same key.
func deleteIf(own kv.Compare) kv.Txn {
	return kv.Txn{Compare: []kv.Compare{own}, Success: []kv.Op{{Kind: kv.OpDelete, Key: own.Key}}}
}
