// Package locksapi implements the routes of Concord's HTTP API for locks: /v1/locks. They use the
// same locks as package coord, the commands 'concord lock' and 'concord elect', and etcd's clients.
//
// A member stores nothing about the clients of these routes: the lease of a lock identifies its holder,
// so a client can acquire a lock on one member, and renew and release it on another.
package locksapi

import (
	"cmp"
	"context"
	"errors"
	"math"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

const (
	// minTTL leaves enough time for a renewal.
	minTTL = time.Second
	// maxWait is the maximum time for which a request waits for a lock.
	maxWait = time.Hour
)

type api struct {
	stopping context.Context
	member   kv.Store
}

// Routes returns the routes for locks. When the context in the argument stopping ends, all requests
// that wait for a lock fail. member must be safe for concurrent use, and must accept calls without a caller.
func Routes(stopping context.Context, member kv.Store) []httpapi.Route {
	a := &api{stopping, member}
	return []httpapi.Route{
		httpapi.BindRequest(&wire.ListLocks, list),
		httpapi.BindRequest(&wire.GetLock, get),
		httpapi.BindRequest(&wire.AcquireLock, a.acquire),
		httpapi.BindRequest(&wire.RenewLock, renew),
		httpapi.BindRequest(&wire.ReleaseLock, release),
	}
}

type request struct {
	ttl, wait time.Duration
	options   []coord.Option
	owner     string
}

func parseRequest(r *httpapi.Request) (q request, err error) {
	p := &r.Params
	q.ttl, q.wait, q.owner = p.Duration("ttl"), p.Duration("wait"), p.Text("owner")
	shared, slots := p.Flag("shared"), p.Number("slots")
	if err := p.Err(); err != nil {
		return q, err
	}
	switch {
	case r.ReadJSON(new(struct{})) != nil:
		return q, invalid("the request body is not empty", "write the options as parameters, as in ?ttl=30s&wait=1m")
	case !utf8.ValidString(r.Name):
		return q, invalid("the name of the lock is not valid UTF-8", "use text as the name")
	case p.Has("ttl") && q.ttl < minTTL:
		return q, invalid("the parameter ttl is shorter than "+minTTL.String(), "write a longer time, as in ttl=30s")
	case q.wait > maxWait:
		return q, invalid("the parameter wait is longer than "+maxWait.String(), "write a shorter time, and repeat the request")
	case len(q.owner) > wire.MaxLockOwner:
		return q, invalid("the parameter owner is longer than "+strconv.Itoa(wire.MaxLockOwner)+" bytes", "write a shorter text")
	case !utf8.ValidString(q.owner):
		return q, invalid("the parameter owner is not valid UTF-8", "use text as the owner")
	case shared && p.Has("slots"):
		return q, invalid("the parameters \"shared\" and \"slots\" cannot be combined", "remove one of them")
	case p.Has("slots") && (slots < 1 || slots > math.MaxInt32):
		return q, invalid("invalid number of slots", "write a number of at least 1, as in slots=3")
	case shared:
		q.options = append(q.options, coord.Shared())
	case slots > 0:
		q.options = append(q.options, coord.Slots(int(slots)))
	}
	if q.wait == 0 {
		q.options = append(q.options, coord.Try())
	}
	return q, nil
}

func invalid(message, next string) error {
	return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "%s; nothing was done", message), next)
}

// waiterBytes is the approximate memory of the goroutines that wait for a lock and renew its lease.
const waiterBytes = 48 << 10

// acquire waits for a lock, and responds when the client holds it. If the request fails or the client
// disconnects before, the client loses its place in the queue.
func (a *api) acquire(r *httpapi.Request, _ *wire.None) (wire.Lock, error) {
	q, err := parseRequest(r)
	if err != nil {
		return wire.Lock{}, err
	}
	if q.wait > 0 {
		remove, err := r.AddMemory(waiterBytes)
		if err != nil {
			return wire.Lock{}, kv.WithNextStep(kv.ErrOverloaded, "the member has no memory for another waiting request; repeat it later")
		}
		defer remove()
	}
	s := &clientStore{Store: r.Store, member: a.member, client: describeClient(r, q.owner)}
	s.provisional = q.wait > 0 && q.ttl > coord.DefaultTTL // a shorter lease expires soon enough
	lease, err := coord.NewLease(r.Context(), s, q.ttl)
	if err != nil {
		return wire.Lock{}, err
	}
	ctx, cancel := a.waitContext(r, q.wait) // the time to create the lease does not count
	defer cancel()
	// Close revokes the lease unless s.retain is set. If this fails, the lease expires.
	defer func() { _ = lease.Close(ctx) }()
	l, err := s.acquire(ctx, r.Name, append(q.options, coord.WithLeaseOf(lease)))
	if err != nil {
		return wire.Lock{}, acquireError(ctx, err, q.wait)
	}
	last, cancelLast := context.WithTimeout(context.WithoutCancel(ctx), httpapi.CallTimeout)
	defer cancelLast()
	if err := s.confirm(last, l); err != nil {
		return wire.Lock{}, lost(err)
	}
	renewed, err := r.Store.KeepAlive(last, lease.ID())
	if err = cmp.Or(err, r.Request.Context().Err()); err != nil {
		return wire.Lock{}, lost(err)
	}
	s.retain.Store(true) // from here on, the client renews the lease
	return wire.Lock{Name: r.Name, Key: l.Key(), Token: l.Token(), Lease: lease.ID().String(), TTLMillis: renewed.TTL.Milliseconds()}, nil
}

// errWaited means that the time in the parameter wait has passed.
var errWaited = errors.New("timeout while waiting for the lock")

func (a *api) waitContext(r *httpapi.Request, wait time.Duration) (context.Context, context.CancelFunc) {
	if wait == 0 {
		return context.WithCancel(r.Context())
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(r.Context()))
	disconnected := context.AfterFunc(r.Request.Context(), func() { cancel(context.Canceled) })
	stopping := context.AfterFunc(a.stopping, func() { cancel(kv.ErrClosed) })
	ctx, cancelTimeout := context.WithTimeoutCause(ctx, wait, errWaited)
	return ctx, func() {
		disconnected()
		stopping()
		cancelTimeout()
		cancel(nil)
	}
}

func acquireError(ctx context.Context, err error, wait time.Duration) error {
	const next = "GET /v1/locks/NAME shows the holder"
	switch {
	case errors.Is(context.Cause(ctx), errWaited):
		return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the lock was not acquired within %v: %w", wait, coord.ErrHeld), next)
	case errors.Is(err, coord.ErrHeld):
		return kv.WithNextStep(err, next+"; the parameter wait=30s waits for the lock")
	}
	return err
}

func renew(r *httpapi.Request, _ *wire.None) (wire.Lock, error) {
	h, lease, err := heldBy(r)
	if err != nil {
		return wire.Lock{}, err
	}
	renewed, err := r.Store.KeepAlive(r.Context(), lease)
	if err != nil {
		return wire.Lock{}, lost(err)
	}
	h.TTLMillis = renewed.TTL.Milliseconds()
	return h, nil
}

// release revokes the lease of a lock. The store then deletes the key of the lock.
func release(r *httpapi.Request, _ *wire.None) (wire.ReleasedLock, error) {
	h, lease, err := heldBy(r)
	if err != nil {
		return wire.ReleasedLock{}, err
	}
	if _, err := r.Store.Revoke(r.Context(), lease); err != nil {
		return wire.ReleasedLock{}, lost(err)
	}
	return wire.ReleasedLock{Name: h.Name, Released: true}, nil
}

// heldBy reads a lease ID from the query parameter "lease", and returns the lock that this lease
// holds. It returns [coord.ErrLost] if the lease does not hold the lock that the request names.
func heldBy(r *httpapi.Request) (h wire.Lock, lease kv.LeaseID, err error) {
	text := r.Params.Text("lease")
	id, parseErr := strconv.ParseInt(text, 16, 64)
	switch {
	case r.Params.Err() != nil:
		return h, 0, r.Params.Err()
	case text == "":
		return h, 0, invalid("the parameter lease is missing", "write the field lease of the response to POST, as in lease=694d")
	case parseErr != nil || id <= 0:
		return h, 0, invalid("the parameter lease is not a lease ID", "write the field lease of the response to POST, as in lease=694d")
	}
	lease = kv.LeaseID(id)
	key := r.Name + "/" + strconv.FormatInt(id, 16)
	res, err := r.Store.Range(r.Context(), kv.Range{Key: []byte(key)})
	if err != nil {
		return h, 0, err
	}
	if len(res.KVs) == 0 || res.KVs[0].Lease != lease {
		return h, 0, lost(kv.ErrLeaseNotFound)
	}
	return wire.Lock{Name: r.Name, Key: key, Token: res.KVs[0].CreateRevision, Lease: lease.String()}, lease, nil
}

func lost(err error) error {
	if errors.Is(err, kv.ErrLeaseNotFound) {
		return kv.WithNextStep(coord.ErrLost, "stop the work that needs the lock, and acquire it again")
	}
	return err
}
