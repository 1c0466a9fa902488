package locksapi

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// acquire responds when the client holds a lock.
func (a *api) acquire(r *httpapi.Request, _ *wire.None) (l wire.Lock, _ error) {
	q, err := parseRequest(r)
	if err != nil {
		return l, err
	}
	q.places = &a.places
	ctx, done, err := r.Wait(q.wait)
	if err != nil {
		return l, err
	}
	defer done()
	s := &clientStore{Store: r.Store, member: a.member}
	if q.value == nil {
		s.client = describeClient(r, q.owner)
	}
	switch seed := r.Seed(); {
	case q.lease != 0:
		l, err = q.withLease(ctx, s, r.Name)
	case seed != nil:
		l, err = q.withSeed(ctx, s, r.Name, seed)
	default:
		l, err = q.withNewLease(ctx, s, r)
	}
	return l, q.explain(err)
}

func (q *request) explain(err error) error {
	const next = "GET /v1/locks/NAME shows the holder"
	switch {
	case !errors.Is(err, coord.ErrHeld):
		return httpapi.AfterSteps(httpapi.Lost(err)) // the client's lock key may have been written
	case q.wait == 0:
		return kv.WithNextStep(err, next+"; the parameter wait=30s waits for the lock")
	}
	err = kv.Errorf(kv.FailedPrecondition, "the lock was not acquired within %v: %w", q.wait, err)
	if q.lease != 0 {
		return kv.WithNextStep(err, "the lease keeps its place: repeat the request, or revoke the lease; "+next)
	}
	return kv.WithNextStep(err, next)
}

// withLease acquires a lock with a lease that the client renews.
func (q *request) withLease(ctx context.Context, s kv.Store, name string) (_ wire.Lock, err error) {
	p := coord.Proxy{Store: s, Lease: q.lease, Wait: q.wait, Places: q.places}
	var h coord.Holder
	if q.value != nil {
		h, err = p.Campaign(ctx, name, *q.value)
	} else {
		h, err = p.Acquire(ctx, name, q.options...)
	}
	if err != nil {
		return wire.Lock{}, err
	}
	return renewed(ctx, p, name, h)
}

// withSeed acquires a lock for an HTTP request that can be retried. The seed is a hash of the
// client's request ID. It determines the lease ID, so all retries share one lease.
func (q *request) withSeed(ctx context.Context, s kv.Store, name string, seed []byte) (wire.Lock, error) {
	q.lease = kv.LeaseID(binary.BigEndian.Uint64(seed)>>1 | 1)
	if l, err := q.withLease(ctx, s, name); !errors.Is(err, kv.ErrLeaseNotFound) {
		return l, err
	}
	// The attempt above found the lock free but the lease missing, so create the lease. Creating it
	// up front would leave it behind whenever the lock is taken: we cannot revoke it, because a
	// retry of the request may be using it.
	_, err := s.Grant(ctx, kv.Grant{ID: q.lease, TTL: cmp.Or(q.ttl, coord.DefaultTTL)})
	if err != nil && !errors.Is(err, kv.ErrLeaseExists) {
		return wire.Lock{}, err
	}
	return q.withLease(ctx, s, name)
}

// withNewLease acquires a lock with a new lease. This member renews the lease until it sends the
// response. A client that disconnects earlier loses its place in the lock's queue.
func (q *request) withNewLease(ctx context.Context, s *clientStore, r *httpapi.Request) (wire.Lock, error) {
	// A waiting client has a key in the lock's queue. If this member crashes, that key would stay
	// until its lease expires. So if the lease has a long TTL, give the key a short TTL of its own;
	// see provisionalTTL.
	s.provisional = q.wait > 0 && q.ttl > coord.DefaultTTL
	lease, err := coord.NewLease(r.Context(), s, q.ttl)
	if err != nil {
		return wire.Lock{}, err
	}
	if q.wait > 0 { // the time to create the lease does not count
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, q.wait, coord.ErrHeld)
		defer cancel()
	}
	// Close revokes the lease only if the client has not acquired the lock; see s.retain. Ignore
	// its error, because a lease that is not revoked expires anyway.
	defer func() { _ = lease.Close(ctx) }()
	l, err := s.acquire(ctx, r.Name, q.value, append(q.options, coord.WithLeaseOf(lease)))
	if q.wait > 0 && errors.Is(err, coord.ErrLost) && !time.Now().Before(lease.Deadline()) { // an outage has ended the lease
		_ = lease.Close(ctx)
		if l, err = s.acquire(ctx, r.Name, q.value, append(q.options, coord.TTL(q.ttl), coord.KeepWaiting())); err == nil {
			// The second attempt to acquire the lock has created a new lease. Make the deferred
			// lease.Close apply to that lease. This is safe, because no other lock shares it.
			lease = l.Lease()
		}
	}
	if err != nil {
		if errors.Is(context.Cause(ctx), coord.ErrHeld) {
			err = coord.ErrHeld
		}
		return wire.Lock{}, err
	}
	last, cancelLast := context.WithTimeout(context.WithoutCancel(ctx), httpapi.CallTimeout)
	defer cancelLast()
	if err := s.confirm(last, l); err != nil {
		return wire.Lock{}, err
	}
	held, err := renewed(last, coord.Proxy{Store: s, Lease: lease.ID()}, r.Name, coord.Holder{Key: l.Key(), Token: l.Token()})
	err = cmp.Or(err, r.Request.Context().Err())
	s.retain.Store(err == nil) // from here on, the client renews the lease
	return held, err
}
