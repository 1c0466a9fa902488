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
	lock *Lock // owns the key of this participant
	// grouped is the revision at which the participant's group was formed. It is the modification
	// revision of all keys of the group.
	grouped kv.Revision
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
	b.grouped, err = b.enter(ctx, l)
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

// enter waits until a full group of participants has arrived at the barrier. It returns the
// revision at which the group was formed.
func (b *DoubleBarrier) enter(ctx context.Context, l *Lock) (grouped kv.Revision, err error) {
	ctx, cancel := joined(ctx, l.ctx)
	defer cancel()
	if err := l.create(ctx, func() error { return l.place.put(ctx, l.lease.id, nil) }); err != nil {
		return 0, err
	}
	err = l.retry(ctx, func() (err error) {
		for grouped == 0 && err == nil {
			grouped, err = b.advance(ctx, l)
		}
		return err
	})
	return grouped, cmp.Or(err, l.ended())
}

// advance returns the revision of this participant's group if it has one. Otherwise it forms a
// group or waits for a change, and returns 0.
//
// Only the newest participant forms groups, so that the others need not read all keys.
func (b *DoubleBarrier) advance(ctx context.Context, l *Lock) (grouped kv.Revision, _ error) {
	res, err := b.store.Txn(ctx, kv.Txn{Success: []kv.Op{
		{Kind: kv.OpRange, Range: &kv.Range{Key: l.place.key}},
		{Kind: kv.OpRange, Range: b.newest(1)},
	}})
	if err != nil {
		return 0, err
	}
	own, all := res.Ops[0].Range.KVs, res.Ops[1].Range
	if len(own) == 0 || own[0].CreateRevision != l.place.created {
		return 0, errDeleted
	}
	if hasGroup(own[0]) {
		return own[0].ModRevision, nil
	}
	watched := own // a group writes its ID to this key
	newest := all.KVs[0]
	switch {
	case all.Count < int64(b.size):
	case newest.CreateRevision != l.place.created:
		watched = append(watched, newest) // it can crash before it has formed the group
	default:
		complete, err := b.formGroups(ctx)
		if err != nil || complete {
			return 0, err
		}
	}
	var waits []func(context.Context) error
	for _, k := range watched {
		w := kv.WatchRequest{Key: k.Key, Start: res.Revision + 1, RequireLeader: true}
		waits = append(waits, func(ctx context.Context) error { return waitEvent(ctx, b.store, w) })
	}
	return 0, waitAny(ctx, waits)
}

func hasGroup(participant kv.KeyValue) bool { return len(participant.Value) > 0 }

// formGroups tries to form groups of the participants that have none, beginning with the oldest. It
// reports whether there were enough of them.
func (b *DoubleBarrier) formGroups(ctx context.Context) (complete bool, _ error) {
	// The participants without a group are the newest ones.
	limit := int64(b.size) + 1
	res, err := b.store.Range(ctx, *b.newest(limit))
	for err == nil && res.More && !slices.ContainsFunc(res.KVs, hasGroup) {
		limit *= 4
		res, err = b.store.Range(ctx, *b.newest(limit))
	}
	waiting := slices.DeleteFunc(res.KVs, hasGroup)
	if err != nil || len(waiting) < b.size {
		return false, err
	}
	slices.Reverse(waiting)
	for ; len(waiting) >= b.size; waiting = waiting[b.size:] {
		formed, err := b.store.Txn(ctx, groupOf(waiting[:b.size]))
		if err != nil || !formed.Succeeded {
			return true, err
		}
	}
	return true, nil
}

// groupOf returns the transaction that forms a group. Its ID is the create revision of the last
// member.
func groupOf(members []kv.KeyValue) (t kv.Txn) {
	id := strconv.AppendInt(nil, int64(members[len(members)-1].CreateRevision), 10)
	for _, k := range members {
		// Add the participant to the group only if its key is unchanged since it was read. A
		// concurrent call may have added it to another group.
		t.Compare = append(t.Compare, kv.Compare{Key: k.Key, Target: kv.CompareMod, Number: int64(k.ModRevision)})
		t.Success = append(t.Success, kv.Op{Kind: kv.OpPut, Key: k.Key, Value: id, Lease: k.Lease})
	}
	return t
}

// newest returns a range request for the keys of the participants, newest first.
func (b *DoubleBarrier) newest(limit int64) *kv.Range {
	prefix := []byte(b.name + participant)
	return &kv.Range{Key: prefix, End: kv.Prefix(prefix), Limit: limit, Sort: kv.Sort{By: kv.SortByCreate, Order: kv.Descending}}
}

// firstOfGroup returns a read of the first key in a range that belongs to this participant's group.
func (b *DoubleBarrier) firstOfGroup(key, end []byte) kv.Op {
	r := kv.Range{Key: key, End: end, MinMod: b.grouped, MaxMod: b.grouped, Limit: 1, KeysOnly: true, NoCount: true}
	return kv.Op{Kind: kv.OpRange, Range: &r}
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
	prefix := []byte(b.name + participant)
	return retry.Do(ctx, backoff(b.store), func() error {
		for {
			// Wait for a random participant, which has to be repeated about ln(size) times. In the
			// order of arrival, each departure could wake all that wait.
			from := []byte(b.name + participant + randomLeaseID().String())
			res, err := b.store.Txn(ctx, kv.Txn{Success: []kv.Op{b.firstOfGroup(from, kv.Prefix(prefix)), b.firstOfGroup(prefix, from)}})
			if err != nil {
				return err
			}
			remaining := slices.Concat(res.Ops[0].Range.KVs, res.Ops[1].Range.KVs)
			if len(remaining) == 0 {
				return nil
			}
			w := kv.WatchRequest{Key: remaining[0].Key, Start: res.Revision + 1, NoPut: true, RequireLeader: true}
			if err := waitEvent(ctx, b.store, w); err != nil {
				return err
			}
		}
	})
}
