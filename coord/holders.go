package coord

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// Holders describes the clients that hold one lock at one revision.
type Holders struct {
	// Clients is in the order in which the clients have acquired the lock.
	Clients  []LockInfo
	Revision kv.Revision

	name string
	// decided is the create revision of the key after which all clients must wait. It is 0 if a new
	// client could acquire the lock.
	decided kv.Revision
}

var errLargeRead = errors.New("the oldest keys of the lock exceed one page")

// Holders returns the holders of the named lock. Unlike [List], it reads only the start of the
// lock's queue. It does not use p.Lease.
func (p Proxy) Holders(ctx context.Context, name string, level kv.ReadLevel) (Holders, error) {
	all := pager.Prefix(name + "/")
	all.Level = level
	oldest := all
	oldest.Sort = kv.Sort{By: kv.SortByCreate, Order: kv.Ascending}
	oldest.NoCount = true
	oldest.Reserve = func(bytes int64) error {
		if bytes > pager.MaxBytes {
			return errLargeRead
		}
		return nil
	}
	for oldest.Limit = 1; ; oldest.Limit *= 8 {
		res, err := p.Store.Range(ctx, oldest)
		if errors.Is(err, errLargeRead) {
			return p.holdersInPages(ctx, name, all)
		}
		if err != nil {
			return Holders{}, err
		}
		h := holdersOf(name, appendQueue(nil, name, res.KVs), res.Revision)
		if h.decided != 0 || !res.More {
			return h, nil
		}
	}
}

func (p Proxy) holdersInPages(ctx context.Context, name string, all kv.Range) (Holders, error) {
	var queue []kv.KeyValue
	var rev kv.Revision
	for page, err := range pager.Pages(ctx, p.Store, all) {
		if err != nil {
			return Holders{}, err
		}
		queue = appendQueue(queue, name, page.KVs)
		rev = page.Revision
	}
	return holdersOf(name, queue, rev), nil
}

// appendQueue appends copies of the keys that belong to the named lock.
func appendQueue(queue []kv.KeyValue, name string, keys []kv.KeyValue) []kv.KeyValue {
	for i := range keys {
		if belongsTo(name, &keys[i]) {
			queue = append(queue, keys[i].Clone())
		}
	}
	return queue
}

func belongsTo(name string, k *kv.KeyValue) bool {
	lock, ok := lockOf(k)
	return ok && lock == name
}

// holdersOf returns the holders among the oldest keys of a lock.
func holdersOf(name string, queue []kv.KeyValue, rev kv.Revision) Holders {
	h := Holders{Revision: rev, name: name}
	if len(queue) == 0 {
		return h
	}
	h.Clients = slices.DeleteFunc(describe(name, queue), func(l LockInfo) bool { return !l.Held })
	lowest := math.MaxInt
	for i, k := range queue { // describe has sorted it
		lowest = min(lowest, limit(k.Value))
		if i+1 >= lowest {
			h.decided = k.CreateRevision
			break
		}
	}
	return h
}

// WaitHolders waits until the holders or their values may differ from h, which is a result of
// [Proxy.Holders]. Clients that join or leave the queue behind a full lock do not end the wait. It
// does not use p.Lease and p.Wait.
func (p Proxy) WaitHolders(ctx context.Context, h Holders) error {
	keys := pager.Prefix(h.name + "/")
	w := kv.WatchRequest{Key: keys.Key, End: keys.End, Start: h.Revision + 1, PrevKV: true}
	isRelevant := func(b *kv.WatchBatch) bool { return slices.ContainsFunc(b.Events, h.isAffectedBy) }
	return waitBatch(retry.WithoutResume(ctx), p.Store, w, isRelevant)
}

func (h Holders) isAffectedBy(ev kv.Event) bool {
	if ev.Prev == nil {
		isNew := ev.Type == kv.PutEvent && ev.KV.Version == 1
		return !isNew || h.dependsOn(&ev.KV) // a compaction can remove the previous state
	}
	return h.dependsOn(ev.Prev) || h.dependsOn(&ev.KV)
}

func (h Holders) dependsOn(k *kv.KeyValue) bool {
	mustWait := h.decided != 0 && k.CreateRevision > h.decided
	return !mustWait && belongsTo(h.name, k)
}
