package coord

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// place is the place of one client in the queue of a lock. All keys of a lock are a queue in
// the order of their create revisions. Each key has a limit: 1 for an exclusive lock, the
// number of slots, or no limit for a shared lock. A client holds the lock when the number of
// keys before its own is lower than the limits of these keys and its own limit.
//
// New keys are always added at the end of the queue. Therefore a client that holds the lock cannot
// lose the lock because of other clients.
type place struct {
	store   kv.Store
	name    string
	key     []byte
	limit   int
	created kv.Revision
	// inherited is true if late requests of an earlier lock can still create or delete the same
	// key. This place then never adopts an existing key, which can have the limit of that lock.
	inherited bool
}

// find sets p.created if the key exists with the given lease.
func (p *place) find(ctx context.Context, lease kv.LeaseID) error {
	res, err := p.store.Range(ctx, kv.Range{Key: p.key})
	if len(res.KVs) > 0 && res.KVs[0].Lease == lease {
		p.created = res.KVs[0].CreateRevision
	}
	return err
}

// delete deletes the key that was created at p.created, if any.
func (p *place) delete(ctx context.Context) error {
	if p.created == 0 {
		return nil
	}
	_, err := p.store.Txn(ctx, deleteIf(createdAt(p.key, p.created)))
	return err
}

// The method before builds a range request for the lock's wait queue, newest key first. It excludes
// keys created after the given revision; 0 means no limit.
func (p *place) before(last kv.Revision, more int) *kv.Range {
	prefix := []byte(p.name + "/")
	r := &kv.Range{
		Key: prefix, End: kv.Prefix(prefix), MaxCreate: last, NoCount: true, Level: kv.Leader,
		Sort: kv.Sort{By: kv.SortByCreate, Order: kv.Descending},
	}
	if p.limit < math.MaxInt-more {
		r.Limit = int64(p.limit + more)
	}
	return r
}

// enter adds this client to the lock's queue, and returns the keys that it must wait for. It is
// safe to retry. With try=true, it returns [ErrHeld] instead of queuing for a busy lock.
func (p *place) enter(ctx context.Context, lease kv.LeaseID, value []byte, try bool) (blocking []kv.KeyValue, at kv.Revision, err error) {
	prefix := []byte(p.name + "/")
	t := kv.Txn{
		Compare: []kv.Compare{{Key: prefix, End: kv.Prefix(prefix), Target: kv.CompareCreate}}, // no keys
		Success: []kv.Op{{Kind: kv.OpPut, Key: p.key, Value: value, Lease: lease}},
	}
	if try { // the key exists if the response to an earlier attempt was lost
		t.Failure = []kv.Op{{Kind: kv.OpRange, Range: &kv.Range{Key: p.key, KeysOnly: true}}}
	}
	res, err := p.store.Txn(ctx, t)
	switch {
	case err != nil:
		return nil, 0, err
	case res.Succeeded:
		p.created = res.Revision
		return nil, res.Revision, nil
	case try && len(res.Ops[0].Range.KVs) == 0:
		blocking, _, err := p.list(ctx, p.before(0, 0))
		if err != nil {
			return nil, 0, err
		}
		if len(blocking) > 0 {
			return nil, 0, ErrHeld
		}
	}
	if err := p.put(ctx, lease, value); err != nil {
		return nil, 0, err
	}
	// Read the queue outside of a transaction. A transaction that reads a long queue would delay
	// all other writes.
	return p.read(ctx)
}

// read returns the keys of the clients that this client must wait for before it holds the lock. It
// returns [ErrLost] if this client's own lock key was deleted.
func (p *place) read(ctx context.Context) (blocking []kv.KeyValue, at kv.Revision, err error) {
	return p.list(ctx, p.before(p.created, 1))
}

// readAgain is like read, for a client that has waited for the given keys. A shared lock would
// otherwise read the keys of all other holders when an exclusive one is released.
func (p *place) readAgain(ctx context.Context, waited []kv.KeyValue) (blocking []kv.KeyValue, at kv.Revision, err error) {
	sharedBehindExclusive := p.limit == math.MaxInt && len(waited) == 1 && limit(waited[0].Value) == 1
	if !sharedBehindExclusive {
		return p.read(ctx)
	}
	// The keys between the exclusive one and this client's have not blocked it. They never will,
	// because the number of keys ahead only decreases.
	res, err := p.store.Txn(ctx, kv.Txn{Compare: []kv.Compare{createdAt(p.key, p.created), p.allNewerThan(waited[0].CreateRevision)}})
	if err != nil || res.Succeeded {
		return nil, res.Revision, err
	}
	return p.read(ctx)
}

// allNewerThan returns the condition that all keys of the lock were created after a revision.
func (p *place) allNewerThan(revision kv.Revision) kv.Compare {
	prefix := []byte(p.name + "/")
	return kv.Compare{Key: prefix, End: kv.Prefix(prefix), Target: kv.CompareCreate, Relation: kv.Greater, Number: int64(revision)}
}

// list reads the lock's wait queue, and returns the keys that this client must wait for. It returns
// errDeleted if the client's own key is gone.
func (p *place) list(ctx context.Context, r *kv.Range) (blocking []kv.KeyValue, at kv.Revision, err error) {
	for {
		res, err := p.store.Range(ctx, *r)
		if err != nil {
			return nil, 0, err
		}
		// If this client has joined the lock's queue, its own key must be the first result. Check
		// that, and skip the key.
		if p.created != 0 {
			if len(res.KVs) == 0 || res.KVs[0].CreateRevision != p.created {
				return nil, 0, errDeleted
			}
			res.KVs = res.KVs[1:]
		}
		if keys, complete := p.ofLock(&res); complete || len(keys) >= p.limit {
			return p.blocking(keys), res.Revision, nil
		}
		r.Limit = 0 // keys of other locks have filled the result, so the next request reads all keys
	}
}

// put creates this client's lock key if it does not exist, without reading the other keys.
func (p *place) put(ctx context.Context, lease kv.LeaseID, value []byte) error {
	res, err := p.store.Txn(ctx, kv.Txn{
		Compare: []kv.Compare{{Key: p.key, Target: kv.CompareCreate}},
		Success: []kv.Op{{Kind: kv.OpPut, Key: p.key, Value: value, Lease: lease}},
		Failure: []kv.Op{{Kind: kv.OpRange, Range: &kv.Range{Key: p.key}}},
	})
	if err != nil {
		return err
	}
	if !res.Succeeded && p.inherited {
		return kv.ErrUnavailable // Lock.create deletes the key, and tries again
	}
	p.created = res.Revision
	if !res.Succeeded { // an earlier attempt was successful
		p.created = res.Ops[0].Range.KVs[0].CreateRevision
	}
	return nil
}

// check returns the current revision, or [ErrLost] if this client's lock key was deleted.
func (p *place) check(ctx context.Context) (at kv.Revision, err error) {
	res, err := p.store.Range(ctx, kv.Range{Key: p.key, KeysOnly: true})
	if err != nil {
		return res.Revision, err
	}
	if len(res.KVs) == 0 || res.KVs[0].CreateRevision != p.created {
		return res.Revision, errDeleted
	}
	return res.Revision, nil
}

// ofLock returns the keys in res that belong to this lock. A read for the lock "a" can also return
// keys of the lock "a/b". The boolean result is false if res is truncated (res.More).
func (p *place) ofLock(res *kv.RangeResult) (keys []kv.KeyValue, complete bool) {
	keys = slices.DeleteFunc(res.KVs, func(k kv.KeyValue) bool {
		name, ok := lockOf(&k)
		return !ok || name != p.name
	})
	return keys, !res.More
}

// blocking returns the keys that this client must wait for, or nil if it holds the lock. Their
// number is the limit that blocks the client. If that is not its own limit, it belongs to the first
// of them, and ends when that key is deleted.
//
// Pass the keys that are ahead in the lock's queue, newest first. The first p.limit keys are
// enough.
func (p *place) blocking(keys []kv.KeyValue) []kv.KeyValue {
	if len(keys) >= p.limit {
		return keys[:p.limit]
	}
	for i := range keys {
		n := limit(keys[i].Value)
		if len(keys) < n {
			continue
		}
		if i < n {
			return slices.Concat(keys[i:i+1], keys[:i], keys[i+1:n])
		}
		return slices.Concat(keys[i:i+1], keys[:n-1])
	}
	return nil
}

// waitLoss waits until this client's lock key is gone.
func (p *place) waitLoss(ctx context.Context, at kv.Revision) error {
	var checked bool
	var lost error
	w := kv.WatchRequest{Key: p.key, Start: at + 1, NoPut: true, RequireLeader: true}
	err := waitBatch(retry.WithoutResume(ctx), p.store, w, func(b *kv.WatchBatch) bool {
		// Read the key once after the watch has started. If the cluster was restored or recreated,
		// the key can be gone without a delete event.
		if !checked && len(b.Events) == 0 {
			checked = true
			_, lost = p.check(ctx)
		}
		return lost != nil || len(b.Events) > 0
	})
	return cmp.Or(err, lost)
}
