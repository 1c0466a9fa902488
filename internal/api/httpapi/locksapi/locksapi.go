// Package locksapi implements the routes of Concord's HTTP API for locks: /v1/locks. They use the
// same locks as package coord, the commands 'concord lock' and 'concord elect', and etcd's clients.
//
// A member needs no state for the clients of these routes: the lease of a lock identifies its
// holder, so a client can acquire a lock on one member, and renew and release it on another.
package locksapi

import (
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

// minTTL is the minimum TTL of a lock. It leaves the client enough time to renew the lease.
const minTTL = time.Second

type api struct {
	member kv.Store
	feeds  httpapi.Feeds[holders]
	places coord.PlaceCache
}

// Routes returns the HTTP routes for locks. The argument is the local member's store. This store
// must be safe for concurrent use, and must accept calls without an authenticated user.
func Routes(member kv.Store) []httpapi.Route {
	a := &api{member: member}
	return []httpapi.Route{
		httpapi.BindRequest(&wire.ListLocks, list),
		httpapi.BindWriter(&wire.GetLock, a.get),
		httpapi.BindRequest(&wire.AcquireLock, a.acquire),
		httpapi.BindRequest(&wire.RenewLock, a.renew),
		httpapi.BindRequest(&wire.ReleaseLock, release),
	}
}

type request struct {
	ttl, wait time.Duration
	options   []coord.Option
	owner     string
	lease     kv.LeaseID // 0 if the member grants the lease
	value     *string    // nil unless the lock is an election
	places    *coord.PlaceCache
}

func parseRequest(r *httpapi.Request) (q request, err error) {
	p := &r.Params
	q.ttl, q.wait, q.owner = p.Duration("ttl"), p.Duration("wait"), p.Text("owner")
	shared, slots := p.Flag("shared"), p.Number("slots")
	q.lease = p.Lease("lease")
	p.Exclude("lease", "ttl")
	p.Exclude("value", "slots", "owner")
	q.value, err = valueOf(p)
	if err != nil {
		return q, err
	}
	switch {
	case shared && q.value != nil:
		return q, httpapi.Invalid("a shared lock cannot have a value", "remove one of the parameters")
	case !utf8.ValidString(r.Name):
		return q, httpapi.Invalid("the name of the lock is not valid UTF-8", "use text as the name")
	case p.Has("ttl") && q.ttl < minTTL:
		return q, httpapi.Invalid("the parameter ttl is shorter than "+minTTL.String(), "write a longer time, as in ttl=30s")
	case q.wait > 0 && q.lease == 0 && r.Seed() != nil:
		return q, httpapi.Invalid("a request that waits can be repeated only with a lease", "use POST /v1/leases, and add the parameter lease")
	case len(q.owner) > wire.MaxLockOwner:
		return q, httpapi.Invalid("the parameter owner is longer than "+strconv.Itoa(wire.MaxLockOwner)+" bytes", "write a shorter text")
	case !utf8.ValidString(q.owner):
		return q, httpapi.Invalid("the parameter owner is not valid UTF-8", "use text as the owner")
	case shared && p.Has("slots"):
		return q, httpapi.Invalid("the parameters \"shared\" and \"slots\" cannot be combined", "remove one of them")
	case p.Has("slots") && (slots < 1 || slots > math.MaxInt32):
		return q, httpapi.Invalid("invalid number of slots", "write a number of at least 1, as in slots=3")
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

// valueOf returns the query parameter "value", or nil if the request does not have it. It also
// returns the error of any invalid parameter that was read from p earlier.
func valueOf(p *httpapi.Params) (*string, error) {
	switch value := p.TextOrEmpty("value"); {
	case p.Err() != nil || !p.Has("value"):
		return nil, p.Err()
	case len(value) > wire.MaxLockValue || !utf8.ValidString(value):
		return nil, httpapi.Invalid("invalid parameter value", "use UTF-8 text of at most "+strconv.Itoa(wire.MaxLockValue)+" bytes")
	default:
		return &value, nil
	}
}

// renewed renews the lease of the lock holder h, and returns the description of the lock for the
// HTTP response.
func renewed(ctx context.Context, p coord.Proxy, name string, h coord.Holder) (wire.Lock, error) {
	l, err := p.Store.KeepAlive(ctx, p.Lease)
	return wire.Lock{
		Name: name, Key: h.Key, Token: h.Token, Lease: p.Lease.String(), TTLMillis: l.TTL.Milliseconds(), Fence: wire.Fence(h.Key, h.Token),
	}, httpapi.Lost(err)
}

func proxyOf(r *httpapi.Request) coord.Proxy {
	r.Params.Require("lease", "694d")
	return coord.Proxy{Store: r.Store, Lease: r.Params.Lease("lease")}
}

func (a *api) renew(r *httpapi.Request, _ *wire.None) (wire.Lock, error) {
	p := proxyOf(r)
	p.Places = &a.places
	value, err := valueOf(&r.Params)
	if err != nil {
		return wire.Lock{}, err
	}
	h, err := p.Check(r.Context(), r.Name)
	if err != nil {
		return wire.Lock{}, httpapi.Lost(err)
	}
	l, err := renewed(r.Context(), p, r.Name, h)
	if err == nil && value != nil {
		err = httpapi.Lost(p.Proclaim(r.Context(), r.Name, h.Token, *value))
	}
	return l, err
}

func release(r *httpapi.Request, _ *wire.None) (wire.ReleasedLock, error) {
	p, keepLease := proxyOf(r), r.Params.Flag("keep-lease")
	if err := r.Params.Err(); err != nil {
		return wire.ReleasedLock{}, err
	}
	key, err := p.Key(r.Context(), r.Name)
	if err != nil {
		return wire.ReleasedLock{}, err
	}
	remove := kv.Op{Kind: kv.OpDelete, Key: []byte(key)}
	t := kv.Txn{Compare: []kv.Compare{{Key: remove.Key, Target: kv.CompareLease, Number: int64(p.Lease)}}}
	// If the client keeps its lease, release the lock by deleting its key. Require that the key was
	// created by the current revision or earlier, so that a delayed duplicate of the delete has no
	// effect once the client has acquired the lock again.
	if keepLease {
		found, err := r.Store.Range(r.Context(), kv.Range{Key: remove.Key, KeysOnly: true})
		if err != nil {
			return wire.ReleasedLock{}, err
		}
		t.Compare = append(t.Compare, kv.Compare{Key: remove.Key, Target: kv.CompareCreate, Relation: kv.Less, Number: int64(found.Revision + 1)})
		t.Success = []kv.Op{remove}
	} else if r.Seed() != nil {
		// The client may retry this request, and should then get the original result. The store
		// saves results only for writes, so add a delete that never runs to make the transaction
		// count as a write.
		t.Success = []kv.Op{{Kind: kv.OpTxn, Txn: new(httpapi.Never(remove))}}
	}
	res, err := r.Store.Txn(r.Context(), t)
	switch {
	case err != nil:
	case !res.Succeeded:
		err = coord.ErrLost
	case !keepLease:
		if _, err = r.Store.Revoke(r.Context(), p.Lease); errors.Is(err, kv.ErrLeaseNotFound) {
			// The lease is already gone. Report success anyway, because the transaction above has
			// confirmed that the client held the lock.
			err = nil
		}
	}
	return wire.ReleasedLock{Name: r.Name, Released: true}, httpapi.Lost(err)
}
