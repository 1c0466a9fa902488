package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/internal/sys/turn"
	"github.com/concord-kv/concord/kv"
)

// Option is an option of [Register].
type Option func(*Registration)

// TTL sets the time after which the instances disappear if the process crashes; default
// [DefaultTTL].
func TTL(d time.Duration) Option { return func(r *Registration) { r.ttl = cmp.Or(d, DefaultTTL) } }

// Logger sets the logger that reports failed renewals of the registration; default [slog.Default].
// Renewals stay on time even if the logger blocks.
func Logger(l *slog.Logger) Option { return func(r *Registration) { r.log = l } }

// Registration contains the service instances that this process has registered. All instances share
// one lease, so that one renewal is sufficient. The methods are safe for concurrent use.
type Registration struct {
	// Set by Register, then read only.
	store kv.Store
	ttl   time.Duration
	log   *slog.Logger
	stop  context.CancelFunc

	running sync.WaitGroup
	lease   atomic.Int64 // written only with the turn
	closing atomic.Bool  // Close was called, so nothing renews the lease

	turn      turn.Turn // held during each change of keys; guards the following fields
	instances map[servicekey.Ref]*registered
	// missing contains the instances that must be written again, because their lease has
	// expired.
	missing map[servicekey.Ref]bool
	// uncertain contains the instances for which Add returned an error. Their keys may
	// still have been written to the store.
	uncertain map[servicekey.Ref]bool
	closed    bool
}

var errClosed = &kv.Error{Code: kv.FailedPrecondition, Message: "the registration is closed"}

// Register keeps a service instance registered until [Registration.Close] is called; ctx limits
// only this call. The instance's lease is renewed three times per TTL.
//
// The instance is registered again automatically if its lease expires, if [Check.RemoveAfter]
// removes it, or if another process with the same instance ID removes it. After [Deregister], it
// stays removed, unless the lease expires before the next renewal. No error ends the renewals,
// except that the member or the client is closed. A lasting failure is logged at its start, at its
// end, and every ten minutes.
func Register(ctx context.Context, s kv.Store, in Instance, opts ...Option) (*Registration, error) {
	r := &Registration{store: s, ttl: DefaultTTL, log: slog.Default(), turn: turn.New(), instances: map[servicekey.Ref]*registered{}}
	r.missing, r.uncertain = map[servicekey.Ref]bool{}, map[servicekey.Ref]bool{}
	for _, opt := range opts {
		opt(r)
	}
	r.log = logqueue.Wrap(r.log)
	if r.ttl < MinTTL {
		return nil, invalidTTL(r.ttl)
	}
	in, err := validate(ctx, s, in)
	if err != nil {
		return nil, err
	}
	if err := r.grant(ctx); err != nil {
		return nil, err
	}
	if err := r.add(ctx, in); err != nil {
		return nil, err // the lease expires
	}
	ctx, r.stop = context.WithCancel(context.WithoutCancel(ctx)) // the renewals need the values of ctx, such as a token
	r.running.Go(func() { r.keepAlive(ctx) })
	return r, nil
}

func (r *Registration) leaseID() kv.LeaseID { return kv.LeaseID(r.lease.Load()) }

// grant replaces r's lease with a new one, and marks the service instances to be written again
// (r.missing). The caller has the turn, unless r is still being created.
func (r *Registration) grant(ctx context.Context) error {
	lease, err := r.store.Grant(ctx, kv.Grant{TTL: r.ttl})
	if err != nil {
		return err
	}
	r.lease.Store(int64(lease.ID))
	for ref, in := range r.instances { // the order has no effect
		if !in.deregistered {
			r.missing[ref] = true
		}
	}
	return nil
}

// Add registers a further instance with the same lease. It replaces an instance with the same ID.
// After a timeout or a lost connection, the instance can be registered although Add returns an
// error. In this case, call Add again or call [Registration.Remove].
func (r *Registration) Add(ctx context.Context, in Instance) error {
	in, err := validate(ctx, r.store, in)
	if err != nil {
		return err
	}
	return r.add(ctx, in)
}

func (r *Registration) add(ctx context.Context, in Instance) error {
	if err := r.turn.Take(ctx); err != nil {
		return err
	}
	defer r.turn.End()
	if r.closing.Load() {
		return errClosed
	}
	rev, err := write(ctx, r.store, in, r.leaseID())
	if errors.Is(err, kv.ErrLeaseNotFound) {
		if err = r.grant(ctx); err == nil {
			rev, err = write(ctx, r.store, in, r.leaseID())
		}
	}
	if err == nil {
		in.Tags, in.Meta = slices.Clone(in.Tags), maps.Clone(in.Meta)
		r.instances[in.ref()] = &registered{Instance: in, present: rev}
		delete(r.missing, in.ref())
	} else if code := kv.CodeOf(err); code != kv.PermissionDenied && code != kv.InvalidArgument {
		r.uncertain[in.ref()] = true
	}
	return err
}

// Remove deregisters one instance of this registration. It returns [ErrNotRegistered] for other
// instances.
func (r *Registration) Remove(ctx context.Context, name, id string) error {
	if err := r.turn.Take(ctx); err != nil {
		return err
	}
	defer r.turn.End()
	ref := servicekey.Ref{Service: strings.ToLower(name), ID: id}
	if _, ok := r.instances[ref]; !ok && !r.uncertain[ref] {
		return fmt.Errorf("%s: %w", ref, ErrNotRegistered)
	}
	err := r.delete(ctx, ref)
	if err == nil {
		delete(r.instances, ref)
		delete(r.uncertain, ref)
		delete(r.missing, ref)
	}
	return err
}

// delete removes the keys of an instance, unless another process has registered the same ID.
func (r *Registration) delete(ctx context.Context, ref servicekey.Ref) error {
	_, err := deleteOwn(ctx, r.store, ref, r.leaseID())
	return err
}

const closeTimeout = 5 * time.Second

// revokeRetries is how many times Close retries the revocation of the lease. Three attempts in
// total reach a working member even if two of five have failed.
const revokeRetries = 2

// Close deregisters all instances of the registration. If ctx has already ended, Close has its own
// time limit of five seconds. If Close returns an error, the instances disappear when the TTL has
// passed.
func (r *Registration) Close(ctx context.Context) error {
	defer logqueue.Flush(r.log)
	r.closing.Store(true)
	r.stop()
	r.running.Wait()
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		defer cancel()
	}
	if err := r.turn.Take(ctx); err != nil {
		return err
	}
	defer r.turn.End()
	if r.closed {
		return nil
	}
	r.closed = true
	_, err := r.store.Revoke(ctx, r.leaseID())
	for range revokeRetries { // a network client does not repeat a revocation whose outcome is unknown
		if kv.CodeOf(err) == kv.Unavailable && ctx.Err() == nil {
			_, err = r.store.Revoke(ctx, r.leaseID())
		}
	}
	if errors.Is(err, kv.ErrLeaseNotFound) || err == nil && len(r.missing) > 0 {
		err = nil
		for ref := range r.instances { // the order has no effect
			if err = r.delete(ctx, ref); err != nil {
				break
			}
		}
	}
	clear(r.instances)
	clear(r.uncertain)
	return err
}

// retryPause limits the first pause after a temporary error.
const retryPause = 200 * time.Millisecond

// keepAlive renews the lease until ctx ends or the store is closed.
func (r *Registration) keepAlive(ctx context.Context) {
	// The interval has jitter, so that processes that started at the same time renew at different
	// times.
	interval := func() time.Duration { return r.ttl/3 - rand.N(r.ttl/30) }
	timer := time.NewTimer(interval())
	defer timer.Stop()
	results := make(chan error)
	pause := retry.Backoff{First: retryPause}
	failures := retry.FailureLog{
		Log:       r.log,
		Failing:   "cannot renew the lease of the service instances, or check their keys; retrying",
		Recovered: "renewed the lease of the service instances after earlier failures",
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-retry.Closed(r.store):
			r.stop()
			return
		case <-timer.C:
			timer.Reset(interval())
			// Renew in the background, so that a request without a response does not delay the next
			// one.
			r.running.Go(func() {
				select {
				case results <- r.renew(ctx):
				case <-ctx.Done():
				}
			})
		case err := <-results:
			if ctx.Err() != nil {
				return
			}
			// Do not revoke the lease after an error. It can still be valid after an outage of the
			// cluster.
			failures.Record(err)
			// A timeout must not shorten the interval, or a slow cluster would get more renewals.
			if retry.Temporary(err) && !timedOut(err) {
				timer.Reset(min(pause.Next(), interval()))
			} else {
				pause.Reset()
			}
		}
	}
}

func timedOut(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, kv.ErrTimeout)
}

// renew renews the lease. If the lease has expired, renew writes all instances with a new lease.
func (r *Registration) renew(ctx context.Context) error {
	// A member may fail to respond. With this deadline, the client tries another member before the
	// lease expires.
	renewal, cancel := context.WithTimeout(ctx, r.ttl)
	defer cancel()
	lease := r.leaseID()
	_, err := r.store.KeepAlive(renewal, lease)
	expired := errors.Is(err, kv.ErrLeaseNotFound)
	if err != nil && !expired {
		return err
	}
	if !r.turn.TryTake() {
		return nil // another call is changing keys; the next renewal writes the missing instances
	}
	defer r.turn.End()
	lifetime := ctx
	ctx, cancel = context.WithTimeout(ctx, max(r.ttl, closeTimeout))
	defer cancel()
	if expired && lease == r.leaseID() {
		if err := r.grant(ctx); err != nil {
			return fmt.Errorf("replace the expired lease: %w", err)
		}
		r.log.Warn("the lease of the service instances has expired; registering the instances again")
	}
	for ref := range r.missing { // the order has no effect
		in := r.instances[ref]
		rev, err := write(ctx, r.store, in.Instance, r.leaseID())
		if err != nil {
			return err
		}
		in.present = rev
		delete(r.missing, ref)
	}
	return r.repair(ctx, lifetime)
}
