package coord

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// Barrier makes processes wait until another process opens the barrier. A barrier that does not
// exist is open. The methods are safe for concurrent use.
type Barrier struct {
	store kv.Store
	key   string
}

// NewBarrier returns the barrier with the given name.
func NewBarrier(s kv.Store, name string) *Barrier { return &Barrier{store: s, key: name} }

// Hold closes the barrier: it creates the key with the name of the barrier. The barrier remains
// closed until [Barrier.Release], also if this process ends.
func (b *Barrier) Hold(ctx context.Context) error {
	_, err := kv.Put(ctx, b.store, b.key, "")
	return err
}

// Release opens the barrier. All waiting processes continue.
func (b *Barrier) Release(ctx context.Context) error {
	key := []byte(b.key)
	// Waiting processes wake up only when the barrier's key is deleted, so retry until the deletion
	// succeeds.
	for {
		// Delete only the current version of the key, so that a delayed duplicate of this request
		// cannot undo a later [Barrier.Hold].
		res, err := retry.DeleteCurrent(ctx, b.store, key, []kv.Op{{Kind: kv.OpDelete, Key: key}})
		if err != nil || res.Succeeded {
			return err
		}
	}
}

// Wait blocks until the barrier opens. It returns even if the barrier was open only briefly and is
// already closed again.
func (b *Barrier) Wait(ctx context.Context) error {
	var closedAt kv.Revision // the create revision of the key at the first read
	return retry.Do(ctx, backoff(b.store), func() error {
		for {
			res, err := b.store.Range(ctx, kv.Range{Key: []byte(b.key), KeysOnly: true})
			if err != nil || len(res.KVs) == 0 {
				return err
			}
			created := res.KVs[0].CreateRevision
			wasOpenInBetween := closedAt != 0 && created != closedAt
			if wasOpenInBetween {
				return nil
			}
			closedAt = created
			w := kv.WatchRequest{Key: []byte(b.key), Start: res.Revision + 1, NoPut: true, RequireLeader: true}
			if err := waitEvent(ctx, b.store, w); err != nil {
				return err
			}
		}
	})
}

// DoubleBarrier lets a group of processes start together and end together. Use one DoubleBarrier
// per participant; its methods must not be called concurrently.
type DoubleBarrier struct {
	store kv.Store
	name  string
	size  int
	opts  options

	// Set from Enter until Leave.
	lock  *Lock  // owns the key of this participant
	group string // ID of the participant's group
}

// NewDoubleBarrier returns the double barrier with the given name. size is the number of
// participants in a group; all participants must use the same size. Only the options [TTL],
// [KeepWaiting], [Logger] and [WithLeaseOf] have an effect.
func NewDoubleBarrier(s kv.Store, name string, size int, opts ...Option) *DoubleBarrier {
	return &DoubleBarrier{store: s, name: name, size: size, opts: newOptions(opts)}
}

// Enter waits until the group is complete. If more participants enter, they form the next group. If
// a participant crashes while it waits, the group waits for another participant.
//
// The returned context ends if the lease of this participant is lost. The other participants then
// do not wait for this participant in [DoubleBarrier.Leave].
func (b *DoubleBarrier) Enter(ctx context.Context) (context.Context, error) {
	if err := b.opts.check(b.name); err != nil {
		return nil, err
	}
	if b.size < 1 {
		return nil, kv.Errorf(kv.InvalidArgument, "invalid size %d of the double barrier %q: must be at least 1", b.size, b.name)
	}
	if b.lock != nil {
		return nil, kv.Errorf(kv.FailedPrecondition, "this participant has already entered the double barrier %q; call Leave first", b.name)
	}
	return throughOutages(ctx, b.store, &b.opts, b.name, func() (context.Context, error) { return b.enterOnce(ctx) })
}

func (b *DoubleBarrier) enterOnce(ctx context.Context) (context.Context, error) {
	l, err := newLock(ctx, b.store, &b.opts, func(id kv.LeaseID) string { return b.name + participant + id.String() })
	if err != nil {
		return nil, err
	}
	b.group, err = b.enter(ctx, l)
	if err != nil {
		_ = l.Release(ctx) // if this fails, the lease expires
		return nil, err
	}
	l.startGuard()
	b.lock = l
	return l.ctx, nil
}

// This marker precedes the lease ID in each key of a double barrier, so that the key is not
// mistaken for a lock's key.
const participant = "/participant-"

// enter waits until a full group of participants has arrived at the barrier. It returns the ID of
// this group.
func (b *DoubleBarrier) enter(ctx context.Context, l *Lock) (group string, err error) {
	ctx, cancel := joined(ctx, l.ctx)
	defer cancel()
	if err := l.create(ctx, func() error { return l.place.put(ctx, l.lease.id, nil) }); err != nil {
		return "", err
	}
	err = l.retry(ctx, func() error {
		for {
			var at kv.Revision
			group, at, err = b.tryComplete(ctx, l)
			if err != nil || group != "" {
				return err
			}
			// Watch this participant's key until the group is complete. The last participant to
			// arrive writes the group ID to that key.
			w := kv.WatchRequest{Key: l.place.key, Start: at + 1, RequireLeader: true}
			if err := waitEvent(ctx, b.store, w); err != nil {
				return err
			}
		}
	})
	return group, cmp.Or(err, l.ended())
}

// tryComplete lets a group pass the barrier if enough participants are waiting. It returns the ID
// of the caller's group, or "" if the caller must keep waiting.
func (b *DoubleBarrier) tryComplete(ctx context.Context, l *Lock) (group string, at kv.Revision, err error) {
	for {
		res, err := b.store.Range(ctx, b.participants())
		if err != nil {
			return "", 0, err
		}
		var t kv.Txn
		found := false
		for _, k := range res.KVs {
			if k.CreateRevision == l.place.created {
				found = true
				if len(k.Value) > 0 {
					return string(k.Value), res.Revision, nil
				}
			}
			hasNoGroup := len(k.Value) == 0
			if hasNoGroup && len(t.Success) < b.size {
				// Add the participant to the group only if its key is unchanged since it was read.
				// A concurrent call may have added it to another group.
				t.Compare = append(t.Compare, kv.Compare{Key: k.Key, Target: kv.CompareMod, Number: int64(k.ModRevision)})
				t.Success = append(t.Success, kv.Op{Kind: kv.OpPut, Key: k.Key, Lease: k.Lease})
				group = strconv.FormatInt(int64(k.CreateRevision), 10)
			}
		}
		if !found {
			return "", 0, errDeleted
		}
		if len(t.Success) < b.size {
			return "", res.Revision, nil
		}
		for i := range t.Success {
			t.Success[i].Value = []byte(group)
		}
		if _, err := b.store.Txn(ctx, t); err != nil {
			return "", 0, err
		}
	}
}

// participants returns a range request for the keys of all participants, oldest first.
func (b *DoubleBarrier) participants() kv.Range {
	prefix := []byte(b.name + participant)
	return kv.Range{Key: prefix, End: kv.Prefix(prefix), Sort: kv.Sort{By: kv.SortByCreate, Order: kv.Ascending}}
}

// Leave waits until all participants of the group have called Leave or have lost their lease. If
// Leave returns an error, the others do not wait for this participant.
func (b *DoubleBarrier) Leave(ctx context.Context) error {
	l := b.lock
	if l == nil {
		return kv.Errorf(kv.FailedPrecondition, "this participant has not entered the double barrier %q; call Enter first", b.name)
	}
	b.lock = nil
	if err := l.Release(ctx); err != nil {
		return err
	}
	return retry.Do(ctx, backoff(b.store), func() error {
		for {
			res, err := b.store.Range(ctx, b.participants())
			if err != nil {
				return err
			}
			i := slices.IndexFunc(res.KVs, func(k kv.KeyValue) bool { return string(k.Value) == b.group })
			if i < 0 { // all participants of the group have left
				return nil
			}
			w := kv.WatchRequest{Key: res.KVs[i].Key, Start: res.Revision + 1, NoPut: true, RequireLeader: true}
			if err := waitEvent(ctx, b.store, w); err != nil {
				return err
			}
		}
	})
}
