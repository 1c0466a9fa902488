package coord

import (
	"bytes"
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

const (
	// maxKeyWatches is the highest number of slots for which a waiter watches each blocking key.
	// Above it, the reads of [place.waitForSlot] cost less than these watches.
	maxKeyWatches = 8
	// spareWitnesses is how many witnesses a waiter reads in addition to two per slot. With more of
	// them, it reads less often, but receives more events.
	spareWitnesses = 32
)

// wakeups returns the waits of a client that was blocked by the given keys at a revision; see
// [place.blocking]. One of them ends no later than the client may hold the lock. They can end
// earlier, so only a new read of the queue gives the client the lock.
//
// No wait needs an action of another waiter, which may have crashed or use another library.
func (p *place) wakeups(blocking []kv.KeyValue, at kv.Revision) (waits []func(context.Context) error) {
	if len(blocking) <= maxKeyWatches {
		for _, k := range blocking {
			waits = append(waits, p.deletionOf(k.Key, at))
		}
		return waits
	}
	limitIsForeign := len(blocking) < p.limit
	if limitIsForeign {
		waits = append(waits, p.deletionOf(blocking[0].Key, at))
	}
	return append(waits, func(ctx context.Context) error { return p.waitForSlot(ctx, blocking, at) })
}

// deletionOf returns a wait for the deletion of a key after a revision; see [waitEvent].
func (p *place) deletionOf(key []byte, at kv.Revision) func(context.Context) error {
	w := kv.WatchRequest{Key: key, Start: at + 1, NoPut: true, RequireLeader: true}
	return func(ctx context.Context) error { return waitEvent(ctx, p.store, w) }
}

// waitForSlot waits with one watch until fewer than len(blocking) keys may be ahead of this client.
//
// A witness is any key that is ahead. While as many witnesses exist as the lock has slots, the
// client must wait, so it only counts their deletions. It chooses witnesses whose names are
// adjacent, because a watch of the whole lock would send each release to all waiters.
func (p *place) waitForSlot(ctx context.Context, blocking []kv.KeyValue, at kv.Revision) error {
	slots := len(blocking)
	witnesses, readAt, err := p.neighbors(ctx, 2*slots+spareWitnesses)
	if err != nil {
		return err
	}
	if len(witnesses) < slots { // clients have just left, or keys of other locks have filled the result
		witnesses = blocking
		readAt = at
	}
	remaining := map[string]bool{}
	for _, k := range witnesses {
		remaining[string(k.Key)] = true
	}
	byName := func(a, b kv.KeyValue) int { return bytes.Compare(a.Key, b.Key) }
	first, last := slices.MinFunc(witnesses, byName).Key, slices.MaxFunc(witnesses, byName).Key
	w := kv.WatchRequest{Key: first, End: slices.Concat(last, []byte{0}), Start: readAt + 1, NoPut: true, RequireLeader: true}
	return waitBatch(retry.WithoutResume(ctx), p.store, w, func(b *kv.WatchBatch) bool {
		for _, ev := range b.Events {
			delete(remaining, string(ev.KV.Key))
		}
		return len(remaining) < slots
	})
}

// neighbors returns up to n keys that are ahead of this client, and whose names are next to that of
// its own key. All of them existed at the returned revision.
func (p *place) neighbors(ctx context.Context, n int) (keys []kv.KeyValue, at kv.Revision, err error) {
	prefix := []byte(p.name + "/")
	ahead := kv.Range{MaxCreate: p.created - 1, KeysOnly: true, NoCount: true, Level: kv.Leader}

	below := ahead
	below.Key = prefix
	below.End = p.key
	below.Sort = kv.Sort{By: kv.SortByKey, Order: kv.Descending}
	below.Limit = int64(n)
	res, err := p.store.Range(ctx, below)
	if err != nil {
		return nil, 0, err
	}
	at = res.Revision // not that of the second read, or a deletion between the two would be missed
	keys, _ = p.ofLock(&res)
	if len(keys) == n {
		return keys, at, nil
	}

	above := ahead
	above.Key = p.key
	above.End = kv.Prefix(prefix)
	above.Limit = int64(n - len(keys))
	res, err = p.store.Range(ctx, above)
	if err != nil {
		return nil, 0, err
	}
	more, _ := p.ofLock(&res)
	return append(keys, more...), at, nil
}
