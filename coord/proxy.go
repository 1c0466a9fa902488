package coord

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Proxy acquires locks and claims jobs on behalf of another process. That process grants, renews
// and revokes the lease itself. The HTTP API uses a Proxy for its clients. All state is in the
// store, so any Proxy with the same lease can repeat or continue a call. After the lease has
// expired or was revoked, the methods return [ErrLost] or [kv.ErrLeaseNotFound].
type Proxy struct {
	Store kv.Store
	Lease kv.LeaseID
	// Wait is the maximum time for which a call waits for a lock or a job. 0 means that it does not
	// wait.
	Wait time.Duration
	// Claims, if not nil, keeps [Proxy.Claim] from competing with the concurrent calls that have
	// the same value.
	Claims *SharedClaims
	// Places saves reads of the queues of locks. It can be nil.
	Places *PlaceCache
}

// Key returns the store key that represents p.Lease in the queue of the named lock. The key exists
// only while the owner of the lease holds the lock or is waiting for it.
func (p Proxy) Key(ctx context.Context, name string) (string, error) {
	own, err := p.find(ctx, name)
	return string(own.key), err
}

// Holder identifies the holder of a lock; see [Lock.Key] and [Lock.Token].
type Holder struct {
	Key   string
	Token kv.Revision
}

// Acquire acquires the named lock for p.Lease. It supports the options [Shared], [Slots] and
// [Info]. If Acquire waits without success, it returns [ErrHeld], but the client keeps its place in
// the lock's queue.
func (p Proxy) Acquire(ctx context.Context, name string, opts ...Option) (Holder, error) {
	o := newOptions(opts)
	r, err := newRecord(&o)
	if err = cmp.Or(o.check(name), err); err != nil {
		return Holder{}, err
	}
	return p.acquire(ctx, name, r.encode(new(process)))
}

// Campaign is like [Proxy.Acquire], but joins an election as a candidate with the given value. A
// repeated call with the same lease does not change the candidate's value.
func (p Proxy) Campaign(ctx context.Context, name, value string) (Holder, error) {
	if err := cmp.Or(new(options).check(name), checkElectionValue(value)); err != nil {
		return Holder{}, err
	}
	return p.acquire(ctx, name, []byte(value))
}

// Check succeeds if the client with the lease p.Lease holds the named lock. It returns [ErrHeld] if
// the client is still waiting for the lock, and [ErrLost] if it is neither holding nor waiting.
func (p Proxy) Check(ctx context.Context, name string) (Holder, error) {
	own, err := p.find(ctx, name)
	if err != nil {
		return Holder{}, err
	}
	if own.created == 0 {
		return Holder{}, ErrLost
	}
	holder := Holder{Key: string(own.key), Token: own.created}
	if blocking, ok := p.Places.get(own); ok && len(blocking) == 0 {
		return holder, nil // a holder cannot lose the lock while its key exists
	}
	// The oldest key holds the lock. Unlike a read of the queue, this comparison does not wait
	// behind the lists of other clients.
	res, err := own.compare(ctx, own.allNewerThan(own.created-1))
	if err != nil {
		return Holder{}, err
	}
	if res.Succeeded {
		p.Places.put(own, nil)
		return holder, nil
	}
	blocking, _, err := p.read(ctx, own)
	if err != nil {
		return Holder{}, err
	}
	if len(blocking) > 0 {
		return Holder{}, ErrHeld
	}
	return holder, nil
}

// Proclaim replaces the value that the leader of an election publishes. token must be the fencing
// token of that leader.
func (p Proxy) Proclaim(ctx context.Context, name string, token kv.Revision, value string) error {
	own, err := p.find(ctx, name)
	if err = cmp.Or(checkElectionValue(value), err); err != nil {
		return err
	}
	if own.limit > 1 { // the value would make the lock exclusive, although it can have other holders
		return kv.Errorf(kv.InvalidArgument, "only an exclusive lock can have a value; nothing was done")
	}
	_, err = kv.Put(ctx, FencedBy(p.Store, string(own.key), token), own.key, value, kv.WithLease(p.Lease))
	return err
}

// find looks up this client's place in the queue of the named lock. If the client neither holds nor
// awaits the lock, the result has the create revision 0.
func (p Proxy) find(ctx context.Context, name string) (*place, error) {
	own := &place{store: p.Store, name: name, key: []byte(lockKey(name, p.Lease))}
	decimal := fmt.Appendf(nil, "%s/%d", name, int64(p.Lease)) // as some clients of etcd write it
	res, err := kv.GetKeys(ctx, p.Store, 0, decimal, own.key)
	for _, k := range res.KVs {
		if k != nil && k.Lease == p.Lease {
			own.key = k.Key
			own.created = k.CreateRevision
			own.limit = limit(k.Value)
		}
	}
	return own, err
}

// acquire joins the lock's wait queue, and waits up to p.Wait for the lock. A client that is
// already in the queue keeps its place.
func (p Proxy) acquire(ctx context.Context, name string, value []byte) (Holder, error) {
	own, err := p.find(ctx, name)
	if err != nil {
		return Holder{}, err
	}
	isNew := own.created == 0
	if isNew {
		if err := p.enter(ctx, own, value); err != nil {
			return Holder{}, err
		}
	} else if own.limit != limit(value) {
		return Holder{}, kv.Errorf(kv.Exists, "the lease already uses this lock with another number of holders; use another lease")
	}
	waiting, cancel := context.WithTimeoutCause(ctx, p.Wait, ErrHeld)
	defer cancel()
	for {
		blocking, at, err := p.read(ctx, own)
		if err != nil {
			return Holder{}, err
		}
		if len(blocking) == 0 {
			return Holder{Key: string(own.key), Token: own.created}, nil
		}
		if p.Wait == 0 && isNew { // a call that does not wait must not stay in the queue
			if err := p.leave(ctx, own, blocking); err != nil {
				return Holder{}, err
			}
			continue
		}
		// Also watch this client's own key. It is deleted when the lease ends, and the wait must
		// then stop.
		wakeups := append(own.wakeups(blocking, at), own.deletionOf(own.key, at))
		if err := waitAny(waiting, wakeups); err != nil {
			return Holder{}, cmp.Or(context.Cause(waiting), err)
		}
	}
}

// read is like [place.read], but does not read the queue if comparisons of the keys in p.Places
// determine the result. The caller must not modify the keys.
func (p Proxy) read(ctx context.Context, own *place) (blocking []kv.KeyValue, at kv.Revision, err error) {
	if blocking, ok := p.Places.get(own); ok {
		res, err := own.compare(ctx, stillExist(blocking)...)
		if err != nil && !errors.Is(err, kv.ErrTooManyOps) {
			return nil, 0, err
		}
		if res.Succeeded {
			return blocking, res.Revision, nil
		}
		// A client that shares the lock waits for a single key if this is the last exclusive one
		// before its own. The keys between the two did not block it, and no key can join them.
		if own.limit > 1 && len(blocking) == 1 {
			res, err := own.compare(ctx, own.allNewerThan(blocking[0].CreateRevision))
			if err != nil {
				return nil, 0, err
			}
			if res.Succeeded {
				p.Places.put(own, nil)
				return nil, res.Revision, nil
			}
		}
	}
	blocking, at, err = own.read(ctx)
	if err == nil {
		p.Places.put(own, blocking)
	}
	return blocking, at, err
}

// compare tests whether this client's key still exists, and all the conditions are true.
func (p *place) compare(ctx context.Context, conditions ...kv.Compare) (kv.TxnResult, error) {
	return p.store.Txn(ctx, kv.Txn{Compare: append([]kv.Compare{createdAt(p.key, p.created)}, conditions...)})
}

// stillExist returns the conditions that none of the keys was deleted.
func stillExist(keys []kv.KeyValue) (conditions []kv.Compare) {
	for _, k := range keys {
		conditions = append(conditions, createdAt(k.Key, k.CreateRevision))
	}
	return conditions
}

// enter adds this client to the wait queue of a lock. It must write to the store at most once,
// because a second write would reuse the request ID by which the store detects retries.
func (p Proxy) enter(ctx context.Context, own *place, value []byte) error {
	own.limit = limit(value)
	if p.Wait == 0 {
		blocking, _, err := own.list(ctx, own.before(0, 0))
		if err != nil {
			return err
		}
		// Check whether the client has already entered the lock's queue, for example through a
		// duplicate of this request. Its own key must not cause ErrHeld.
		hasEntered := slices.ContainsFunc(blocking, func(k kv.KeyValue) bool { return k.Lease == p.Lease })
		if len(blocking) > 0 && !hasEntered {
			return ErrHeld
		}
	}
	return own.put(ctx, p.Lease, value)
}

// leave removes p.Lease from the wait queue of the lock, because other clients hold the lock. It
// returns [ErrHeld] to report that the lock was not acquired. The parameter blocking contains the
// keys of the clients that the lease waits for. If one of these keys has been deleted meanwhile,
// the lease may now hold the lock. A concurrent duplicate of the request may even have told the
// client so. In that case, leave keeps the lease in the queue and returns nil.
func (p Proxy) leave(ctx context.Context, own *place, blocking []kv.KeyValue) error {
	remove := kv.Op{Kind: kv.OpTxn, Txn: new(deleteIf(createdAt(own.key, own.created)))}
	res, err := p.Store.Txn(ctx, kv.Txn{Compare: stillExist(blocking), Success: []kv.Op{remove}})
	if res.Succeeded || errors.Is(err, kv.ErrTooManyOps) { // with very many slots, the key remains until its lease ends
		return ErrHeld
	}
	return err
}
