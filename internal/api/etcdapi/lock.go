package etcdapi

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// Errors of the services Lock and Election, with etcd's texts. Like etcd, these
// services return all errors with the code Unknown.
var (
	errSessionExpired  = status.Error(codes.Unknown, "mutex: session is expired")
	errNotElected      = status.Error(codes.Unknown, "election: not leader")
	errNoElectedLeader = status.Error(codes.Unknown, "election: no leader")
	errNoLeaderKey     = status.Error(codes.Unknown, `"leader" field must be provided`)
	errKeyDeleted      = errors.New("this client is no longer in the queue for the lock or election, because its key was deleted")
)

const (
	// sessionTTL is the TTL of the lease that the server grants if a lock or election request
	// specifies no lease. The value is from etcd's client/v3/concurrency/session.go.
	sessionTTL = 60 * time.Second
	// releaseTimeout is the timeout for deleting the lock key of a canceled call. If the deletion
	// fails, the key remains until its lease expires.
	releaseTimeout = 5 * time.Second
)

// lockServer implements the service v3lockpb.Lock. It uses the same keys as etcd's
// client/v3/concurrency, so clients of this service and of that package can share a
// lock. Among the keys of a lock, the one with the lowest create revision owns the lock.
type lockServer struct{ *API }

// lock creates the caller's key and waits until it is the oldest key of the lock.
func (s lockServer) lock(ctx context.Context, r, resp lockpb.Message) error {
	ctx, lease, err := s.session(ctx, r.Int64("lease"))
	if err != nil {
		return err
	}
	c, err := s.enqueue(ctx, r.Bytes("name"), kv.Op{Lease: lease})
	if err != nil {
		return err
	}
	ctx = workqueue.Started(ctx)
	c.isPrivate = r.Int64("lease") == 0
	if !c.oldest {
		if c.at, err = s.await(ctx, &c); errors.Is(err, errKeyDeleted) {
			return errSessionExpired
		} else if err != nil {
			return err
		}
	}
	resp.With("key", c.key).With("header", s.header(c.at, false).ProtoReflect())
	return nil
}

// unlock deletes the key of a lock.
func (s lockServer) unlock(ctx context.Context, r, resp lockpb.Message) error {
	key := r.Bytes("key")
	t := kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: key}}}
	found, err := s.store.Range(ctx, kv.Range{Key: key, KeysOnly: true})
	switch {
	case err == nil:
		// Delete the lock key only if it already existed at found.Revision. If this unlock request
		// is slow, the client may acquire the lock again in the meantime, and must not lose it.
		t.Compare = []kv.Compare{{Key: key, Target: kv.CompareCreate, Relation: kv.Less, Number: int64(found.Revision + 1)}}
	case !errors.Is(err, kv.ErrPermissionDenied): // as in etcd, the permission to write is sufficient
		return err
	}
	res, err := s.store.Txn(ctx, t)
	if err != nil {
		return err
	}
	resp.With("header", s.header(res.Header, false).ProtoReflect())
	return nil
}

// session returns the lease of a request, which it grants if the request has none, and the context
// for the next steps.
func (a *API) session(ctx context.Context, lease int64) (context.Context, kv.LeaseID, error) {
	if lease != 0 {
		return ctx, kv.LeaseID(lease), nil
	}
	res, err := a.store.Grant(ctx, kv.Grant{TTL: sessionTTL})
	return workqueue.Started(ctx), res.ID, err
}

// candidate is a key that waits for a lock or for the leadership of an election.
type candidate struct {
	prefix, key []byte
	created     kv.Revision
	// oldest is true if no candidate has an older key: this key owns the lock or leads the
	// election.
	oldest bool
	// This is the response header of the transaction that created or found the candidate's key.
	at kv.Header
	// old is the candidate's key if that key existed before this request. It is nil if this request
	// has created the key.
	old *kv.KeyValue
	// isPrivate is true if the request had no lease, and the server has granted one just for this
	// call. No other call can then use the same lock key.
	isPrivate bool
}

// candidateKey returns the key prefix of the named lock or election, "NAME/", and the key with
// which the owner of the lease competes for it, "NAME/LEASE". etcd's clients use the same format.
func candidateKey(name []byte, lease kv.LeaseID) (prefix, key []byte) {
	prefix = append(append(make([]byte, 0, len(name)+1), name...), '/')
	return prefix, fmt.Appendf(nil, "%s%x", prefix, int64(lease))
}

// enqueue adds a candidate to the queue of a lock or election. It creates the candidate's key,
// whose name contains the lease ID put.Lease. If this key already exists, enqueue does not change
// it.
func (a *API) enqueue(ctx context.Context, name []byte, put kv.Op) (candidate, error) {
	var c candidate
	c.prefix, c.key = candidateKey(name, put.Lease)
	put.Kind, put.Key = kv.OpPut, c.key
	mine, owner := kv.Range{Key: c.key}, oldestKey(c.prefix)
	res, err := a.store.Txn(ctx, kv.Txn{
		Compare: []kv.Compare{{Key: c.key, Target: kv.CompareCreate}},
		Success: []kv.Op{put, {Kind: kv.OpRange, Range: &owner}},
		Failure: []kv.Op{{Kind: kv.OpRange, Range: &mine}, {Kind: kv.OpRange, Range: &owner}},
	})
	if err != nil {
		return c, err
	}
	c.at, c.created = res.Header, res.Header.Revision
	if !res.Succeeded {
		c.old = &res.Ops[0].Range.KVs[0]
		c.created = c.old.CreateRevision
	}
	c.oldest = res.Ops[1].Range.KVs[0].CreateRevision == c.created
	return c, nil
}

func oldestKey(prefix []byte) kv.Range {
	return kv.Range{
		Key: prefix, End: kv.Prefix(prefix), Limit: 1,
		Sort: kv.Sort{By: kv.SortByCreate, Order: kv.Ascending},
	}
}

// await waits until c holds the lock, which means that c's key is the oldest one under the lock's
// prefix. It returns errKeyDeleted if that key was deleted meanwhile. If the wait fails, it removes
// c from the lock's queue.
func (a *API) await(ctx context.Context, c *candidate) (kv.Header, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	a.gate.KeepLogin(ctx, CredentialsOf(ctx))
	err := a.awaitOlder(ctx, c.prefix, c.created)
	var res kv.RangeResult
	if err == nil {
		res, err = a.store.Range(ctx, kv.Range{Key: c.key})
	}
	if err != nil {
		a.release(ctx, c)
		return kv.Header{}, err
	}
	if len(res.KVs) == 0 || res.KVs[0].CreateRevision != c.created {
		return kv.Header{}, errKeyDeleted
	}
	return res.Header, nil
}

// awaitOlder waits until all keys with prefix and a lower create revision than rev are
// deleted. It watches only the newest of them, so that a deletion wakes only one
// caller.
func (a *API) awaitOlder(ctx context.Context, prefix []byte, rev kv.Revision) error {
	for {
		res, err := a.store.Range(ctx, kv.Range{
			Key: prefix, End: kv.Prefix(prefix), MaxCreate: rev - 1, Limit: 1, KeysOnly: true,
			Sort: kv.Sort{By: kv.SortByCreate, Order: kv.Descending},
		})
		if err != nil || len(res.KVs) == 0 {
			return err
		}
		_, err = a.firstEvent(ctx, kv.WatchRequest{Key: res.KVs[0].Key, Start: res.Header.Revision + 1, NoPut: true})
		// The history was compacted: read the keys again.
		if err != nil && !errors.Is(err, kv.ErrCompacted) {
			return err
		}
	}
}

func (a *API) firstEvent(ctx context.Context, w kv.WatchRequest) (kv.KeyValue, error) {
	for batch, err := range a.store.Watch(ctx, w) {
		if err != nil {
			return kv.KeyValue{}, err
		}
		if len(batch.Events) > 0 {
			return batch.Events[0].KV, nil
		}
	}
	return kv.KeyValue{}, context.Cause(ctx)
}

// release removes a client that has given up waiting from a lock's queue. It works even if ctx has
// ended.
func (a *API) release(ctx context.Context, c *candidate) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	// A private lock key can always be deleted. Its name contains the ID of a lease that was
	// created for this call, so no other call uses the key.
	if c.isPrivate {
		_, _ = a.resign(ctx, c.key, c.created) // if this fails, the lease expires
		return
	}
	// Delete the client's key only if it is still waiting behind an older key. Otherwise the key
	// holds the lock, and a retried Lock call may already have told the client so.
	noOlderKey := kv.Compare{
		Key: c.prefix, End: kv.Prefix(c.prefix), Target: kv.CompareCreate, Relation: kv.Greater, Number: int64(c.created - 1),
	}
	t := kv.Txn{Compare: []kv.Compare{noOlderKey}, Failure: []kv.Op{{Kind: kv.OpTxn, Txn: new(deleteCreatedAt(c.key, c.created))}}}
	_, _ = a.store.Txn(ctx, t) // a key that remains ends with its lease
}

// resign deletes key if it was created at rev.
func (a *API) resign(ctx context.Context, key []byte, rev kv.Revision) (kv.TxnResult, error) {
	return a.store.Txn(ctx, deleteCreatedAt(key, rev))
}

func deleteCreatedAt(key []byte, rev kv.Revision) kv.Txn {
	return kv.Txn{
		Compare: []kv.Compare{{Key: key, Target: kv.CompareCreate, Number: int64(rev)}},
		Success: []kv.Op{{Kind: kv.OpDelete, Key: key}},
	}
}

// sessionStatus converts an error to the status of the services Lock and Election. As in etcd, the
// gRPC code becomes Unknown. Only the code Unavailable is retained, so that clients retry on
// another member.
func sessionStatus(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if cause := context.Cause(ctx); cause != nil && errors.Is(err, ctx.Err()) {
		err = cause
	}
	st, ok := status.FromError(toStatus(err))
	if !ok || st.Code() == codes.Unavailable {
		return toStatus(err)
	}
	return status.Error(codes.Unknown, st.Message())
}
