package coord

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/turn"
	"github.com/concord-kv/concord/kv"
)

// DefaultTTL is the TTL of a lease if none is set. After the crash of a process, its locks
// are released when the TTL has passed.
const DefaultTTL = 10 * time.Second

var (
	errExpired = kv.Errorf(kv.FailedPrecondition, "the lease could not be renewed in time: %w", ErrLost)
	errRevoked = kv.Errorf(kv.FailedPrecondition, "the lease was revoked or has expired: %w", ErrLost)
	errClosed  = &kv.Error{
		Code: kv.FailedPrecondition, Err: errors.Join(ErrLost, kv.ErrClosed),
		Message: "the member or the client was closed: " + ErrLost.Message,
	}
)

// Lease is a lease that this process renews until [Lease.Close] is called. Its methods are safe for
// concurrent use.
//
// If renewals fail, the context of the lease ends before the store can delete the lease. The margin
// is one fifth of the TTL. Work that needs the lease must stop within this margin. The margin also
// compensates for clocks that run at different speeds. On Linux and macOS, the time for which the
// machine was suspended counts towards the TTL.
type Lease struct {
	// Set by NewLease, then read only.
	store     kv.Leaser
	id        kv.LeaseID
	ctx       context.Context
	cancel    context.CancelCauseFunc
	keeper    *keeper
	shared    bool          // several locks can use the lease
	requested time.Duration // the TTL that the caller has asked for

	renewals     sync.WaitGroup
	openRenewals atomic.Int32
	closeOnce    turn.Once

	// The mutex of the keeper guards the following fields. Their times are those of leaseNow.

	ttl time.Duration
	// expires is the earliest time at which the store can delete the lease. It is the time at which
	// the last successful renewal was sent, plus the TTL.
	expires     time.Time
	deadline    time.Time // when l.ctx is canceled
	nextRenewal time.Time
	// This map has an entry for each lock key that uses the lease. The value is normally nil. If a
	// released lock's key still needs to be deleted, the value is the store to delete it from; see
	// [Lease.free].
	keys map[string]kv.Store
	// retired is true if this shared lease accepts no new locks; see [Lease.free].
	retired bool
}

// NewLease creates a lease and renews it once per third of the TTL. A ttl of 0 means
// [DefaultTTL]. ctx limits only this call: the lease exists until [Lease.Close].
//
// If the store is not available, NewLease retries until the ttl has passed.
func NewLease(ctx context.Context, s kv.Leaser, ttl time.Duration) (*Lease, error) {
	l := &Lease{store: s, requested: cmp.Or(ttl, DefaultTTL), keys: map[string]kv.Store{}}
	if err := l.start(ctx, nil); err != nil {
		return nil, err
	}
	return l, nil
}

// leaseFor finds or creates a shared lease for a new lock, and reserves the lock's key. keyOf must
// return that key for a given lease ID.
//
// Two locks with the same name never share a lease, because they would have the same key.
func leaseFor(ctx context.Context, s kv.Leaser, ttl time.Duration, keyOf func(kv.LeaseID) string) (*Lease, error) {
	ttl = cmp.Or(ttl, DefaultTTL)
	if l := keepers.borrow(s, ttl, keyOf); l != nil {
		return l, nil
	}
	l := &Lease{store: s, requested: ttl, shared: true, keys: map[string]kv.Store{}}
	if err := l.start(ctx, keyOf); err != nil {
		return nil, err
	}
	return l, nil
}

// start creates the lease in the store and starts renewing it. If the lease is for a lock, keyOf
// returns the lock's key for a given lease ID. Otherwise keyOf is nil.
func (l *Lease) start(ctx context.Context, keyOf func(kv.LeaseID) string) error {
	sent, res, err := grant(ctx, l.store, l.requested)
	if err != nil {
		return err
	}
	l.id = res.ID
	if keyOf != nil {
		// Reserve the lock's key before other locks can share this lease.
		l.reserve(keyOf(l.id))
	}
	if l.shared {
		ctx = context.Background() // the lease does not belong to the caller that needs it first
	}
	l.ctx, l.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	l.extend(sent, res.TTL)
	keepers.add(l.store, l)
	return nil
}

// reserve records that a lock uses key with this lease. It returns false if the key is already in
// use. The caller holds l.keeper.mu, unless no other goroutine can access the lease yet.
func (l *Lease) reserve(key string) bool {
	if _, used := l.keys[key]; used {
		return false
	}
	l.keys[key] = nil
	return true
}

// lockAndReserve calls reserve with the keeper's mutex held. It also takes over a key that an
// earlier lock has abandoned; see [Lease.free].
func (l *Lease) lockAndReserve(key string) (reserved, abandoned bool) {
	l.keeper.mu.Lock()
	defer l.keeper.mu.Unlock()
	abandoned = l.keys[key] != nil
	if abandoned {
		delete(l.keys, key)
	}
	return l.reserve(key), abandoned
}

// free is called after the lock with the given key was released. If the parameter s is nil, free
// lets other locks use this key with this lease again.
//
// A non-nil s means that the key is abandoned: it may still exist in the store s, or may be created
// there later. Each renewal of the lease then looks for the key, and deletes it. A shared lease
// accepts no new locks, and is revoked after its last lock is released.
func (l *Lease) free(ctx context.Context, key []byte, s kv.Store) {
	l.keeper.mu.Lock()
	if s == nil {
		delete(l.keys, string(key))
	} else {
		l.keys[string(key)] = s
		l.retired = l.shared
	}
	unused := l.retired && !l.isUsed()
	l.keeper.mu.Unlock()
	if unused {
		_ = l.Close(ctx) // if this fails, the lease expires
	}
}

// retireIfUsedOnce closes a shared lease to new locks if exactly one lock uses it. It reports
// whether it has done so. The lease can then be revoked without affecting other locks.
func (l *Lease) retireIfUsedOnce() bool {
	l.keeper.mu.Lock()
	defer l.keeper.mu.Unlock()
	if !l.shared || len(l.keys) != 1 {
		return false
	}
	l.retired = true
	return true
}

// isUsed reports whether a lock that was not released uses the lease. The caller holds the mutex of
// the keeper.
func (l *Lease) isUsed() bool {
	for _, abandoned := range l.keys { // the order has no effect
		if abandoned == nil {
			return true
		}
	}
	return false
}

// grant creates a lease, and retries after temporary errors. The lease's TTL starts no earlier than
// the returned time.
func grant(ctx context.Context, s kv.Leaser, ttl time.Duration) (sent time.Time, res kv.LeaseResult, err error) {
	started := time.Now()
	// Choose the lease ID here, so that a retry can find the lease if a response is lost.
	id := randomLeaseID()
	mayBeGranted := false // an earlier attempt has failed, but may have created the lease
	for {
		sent = leaseNow()
		res, err = s.Grant(ctx, kv.Grant{ID: id, TTL: ttl})
		if errors.Is(err, kv.ErrLeaseExists) {
			if !mayBeGranted { // the ID belongs to another client
				id = randomLeaseID()
				continue
			}
			sent = leaseNow()
			res, err = s.KeepAlive(ctx, id)
		}
		res.ID = id
		if err == nil {
			return sent, res, nil
		}
		mayBeGranted = true
		if !retry.Temporary(err) || time.Since(started) >= ttl {
			return sent, res, err
		}
		if !retry.SleepWhileOpen(ctx, s, retryPause) {
			return sent, res, err
		}
	}
}

// randomLeaseID returns a positive number.
func randomLeaseID() kv.LeaseID {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails: crypto/rand
	return kv.LeaseID(binary.LittleEndian.Uint64(b[:])>>1 | 1)
}

// ID returns the ID of the lease. Keys that are attached to it, see [kv.WithLease], exist as
// long as the lease.
func (l *Lease) ID() kv.LeaseID { return l.id }

// Context returns a context that ends when the lease is lost or closed. If renewals fail, it ends
// with the cause [ErrLost], before the store can delete the lease. After [Lease.Close], the cause
// is [ErrReleased]; see [context.Cause].
func (l *Lease) Context() context.Context { return l.ctx }

// Deadline returns the time at which the lease's context will be canceled, unless the lease is
// renewed before then.
func (l *Lease) Deadline() time.Time {
	l.keeper.mu.Lock()
	defer l.keeper.mu.Unlock()
	return l.deadline.Add(-suspendedTime())
}

// Expires returns the earliest time at which the store can delete the lease unless another
// renewal succeeds. All work that needs the lease must have ended by then.
func (l *Lease) Expires() time.Time {
	l.keeper.mu.Lock()
	defer l.keeper.mu.Unlock()
	return l.expires.Add(-suspendedTime())
}

// extend updates the expiry time after a renewal. The caller holds l.keeper.mu, unless no other
// goroutine can access the lease yet.
func (l *Lease) extend(sent time.Time, ttl time.Duration) {
	// The TTL counts from the request, not from the response. Otherwise a slow response would let
	// the holder continue after the store has deleted the lease.
	expires := sent.Add(ttl)
	if !expires.After(l.expires) { // the response to a later renewal has arrived first
		return
	}
	l.ttl = ttl
	l.expires = expires
	l.deadline = expires.Add(-ttl / 5)
	// After a slow response, the next renewal has already started, and must not start again.
	next := sent.Add(retry.Jitter(ttl / 3))
	if l.nextRenewal.IsZero() || next.After(leaseNow()) {
		l.nextRenewal = next
	}
}

// renew sends one keep-alive request. The next renewal starts on time, even if this request is
// still waiting for its response.
func (l *Lease) renew(sent time.Time) {
	ctx, cancel := context.WithDeadline(l.ctx, l.beginRenewal())
	defer l.openRenewals.Add(-1)
	defer cancel()
	res, err := l.store.KeepAlive(ctx, l.id)
	if errors.Is(err, kv.ErrLeaseNotFound) {
		l.setRevoked()
		return
	}
	l.keeper.mu.Lock()
	defer l.keeper.mu.Unlock()
	if err == nil {
		l.extend(sent, res.TTL)
		l.deleteAbandoned()
		return
	}
	// Retry the failed renewal soon, instead of waiting for the next regular renewal.
	soon := leaseNow().Add(min(retryPause, l.ttl/20))
	if l.ctx.Err() == nil && soon.Before(l.nextRenewal) {
		l.nextRenewal = soon
		l.keeper.wakeAt(soon)
	}
}

// beginRenewal returns the deadline of a renewal that starts now. While an earlier one is open and
// may extend the lease, the new one gets the time of a punctual renewal. If the lease is lost
// instead, its context ends the renewal.
func (l *Lease) beginRenewal() (deadline time.Time) {
	left := time.Until(l.Deadline())
	l.keeper.mu.Lock()
	defer l.keeper.mu.Unlock()
	if l.openRenewals.Add(1) > 1 {
		left = max(left, l.ttl-l.ttl/5-l.ttl/3)
	}
	return time.Now().Add(left)
}

func (l *Lease) setRevoked() {
	l.cancel(errRevoked)
	keepers.remove(l)
}

// deleteAbandoned deletes, in the background, the lock keys that [Lock.Release] has failed to
// delete. The caller holds l.keeper.mu.
func (l *Lease) deleteAbandoned() {
	for key, s := range l.keys { // the order has no effect
		if s != nil {
			l.renewals.Go(func() { _ = l.deleteIfAbandoned(s, key) }) // the next renewal tries again
		}
	}
}

func (l *Lease) deleteIfAbandoned(s kv.Store, key string) error {
	p := place{store: s, key: []byte(key)}
	if err := p.find(l.ctx, l.id); err != nil {
		return err
	}
	// Check after the read, which may have found the key of a new lock.
	l.keeper.mu.Lock()
	abandoned := l.keys[key] != nil
	l.keeper.mu.Unlock()
	if !abandoned {
		return nil
	}
	return p.delete(l.ctx)
}

// Close revokes the lease: the store deletes the keys that are attached to it. If ctx has
// already ended, Close has its own time limit of five seconds. If Close returns an error, the
// lease expires at the time that [Lease.Expires] returns.
func (l *Lease) Close(ctx context.Context) error {
	waiting, cancel := forCleanup(ctx) // limits the wait for another call
	defer cancel()
	return l.closeOnce.Do(waiting, func() error {
		l.cancel(ErrReleased)
		keepers.remove(l)
		l.renewals.Wait()
		return l.revoke(ctx)
	})
}

// revoke revokes the lease. It retries after temporary errors, but gives up once the lease has
// expired anyway.
func (l *Lease) revoke(ctx context.Context) error {
	ctx, cancel := forCleanup(ctx)
	defer cancel()
	for {
		_, err := l.store.Revoke(ctx, l.id)
		if err == nil || errors.Is(err, kv.ErrLeaseNotFound) {
			return nil
		}
		if !retry.Temporary(err) || time.Now().After(l.Expires()) {
			return err
		}
		if !retry.SleepWhileOpen(ctx, l.store, retryPause) {
			return err
		}
	}
}
