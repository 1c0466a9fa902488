package keymirror

import (
	"bytes"
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/digest"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// state contains the keys of several spans at one revision, in ascending order. It includes the
// keys of locks and queues.
type state struct {
	origin   pager.Origin
	revision kv.Revision
	// listed is the time before the oldest linearizable read of these keys. Watches have provided
	// their later changes.
	listed time.Time
	keys   map[span][]kv.KeyValue
}

// copies contains the copies of a [Tracker]. Their watches advance independently, so the copies are
// at different revisions; [copies.align] returns their keys at one revision.
type copies struct {
	// mu guards the following fields, and those of each copy. Only the goroutine of the Tracker
	// changes spans, so it can read this map without the lock.
	mu       sync.Mutex
	spans    map[span]*spanCopy
	aligning *alignment // nil unless align is waiting
}

// alignment collects the keys of each copy when it passes a revision.
type alignment struct {
	state
	waiting map[*spanCopy]bool
	done    chan struct{} // closed when no copy is waiting, or when failed is set
	failed  bool
}

// alignTimeout is how long the copies have to reach a revision. It is long, because the alternative
// is to read all keys from a member that may be overloaded.
const alignTimeout = 5 * time.Second

// align returns the keys of all copies at one revision, which is at least the given one. It returns
// nil if a copy is incomplete, comes from another cluster than origin, or is too slow.
//
// Each watch must respond, even if its copy has the revision already. Otherwise a copy from before
// a restore, or one that the caller may no longer read, could pass as current.
func (c *copies) align(ctx context.Context, origin pager.Origin, least kv.Revision) *state {
	a := c.beginAlignment(origin, least)
	if a == nil {
		return nil
	}
	defer c.endAlignment()
	timeout := time.After(alignTimeout)
	for pause := progressPause; ; pause *= 2 {
		c.requestProgress(a)
		select {
		case <-a.done:
			if a.failed {
				return nil
			}
			return &a.state
		case <-time.After(pause):
		case <-timeout:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

func (c *copies) beginAlignment(origin pager.Origin, least kv.Revision) *alignment {
	c.mu.Lock()
	defer c.mu.Unlock()
	a := &alignment{waiting: map[*spanCopy]bool{}, done: make(chan struct{})}
	a.state = state{origin: origin, revision: least, keys: map[span][]kv.KeyValue{}}
	for _, one := range c.spans { // the order has no effect
		if !one.complete || one.origin.Cluster() != origin.Cluster() {
			return nil
		}
		a.revision = max(a.revision, one.revision) // a copy cannot go back
		a.waiting[one] = true
	}
	c.aligning = a
	return a
}

func (c *copies) endAlignment() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.aligning = nil
}

func (c *copies) requestProgress(a *alignment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for one := range a.waiting { // the order has no effect
		one.progress.request()
	}
}

// received returns the keys of a copy as they are. It returns nil if the copy is incomplete, or
// older than the given revision.
func (c *copies) received(one *spanCopy, least kv.Revision) *state {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !one.complete || one.revision < least {
		return nil
	}
	keys := map[span][]kv.KeyValue{one.span: one.sortedKeys()}
	return &state{origin: one.origin, revision: one.revision, listed: one.listed, keys: keys}
}

func (c *copies) add(one *spanCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spans[one.span] = one
}

func (c *copies) remove(one *spanCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.spans, one.span)
}

// spanCopy is the [Copy] of one span.
type spanCopy struct {
	// Set by the Tracker, then read only.
	all      *copies
	span     span
	follower *follower
	progress *Progress
	changed  func()
	stop     context.CancelFunc

	// The follower's goroutine writes the following fields with all.mu held. Of these, another
	// goroutine writes only sorted.
	keys     map[string]kv.KeyValue
	sorted   []kv.KeyValue // never modified, because snapshots share it; nil after a change
	complete bool          // keys equals the span at revision
	revision kv.Revision
	origin   pager.Origin
	listed   time.Time // see state.listed
}

func (c *spanCopy) isFromEtcd() bool {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	return c.origin.IsEtcd()
}

func (c *spanCopy) Keys() iter.Seq[string] { return maps.Keys(c.keys) }

func (c *spanCopy) Compare(k *kv.KeyValue) (exists, same bool) {
	old, exists := c.keys[string(k.Key)]
	return exists, exists && sameKey(&old, k)
}

func (c *spanCopy) Digest(key string) digest.Sum {
	k := c.keys[key]
	return digest.Of(&k, digest.WholeKeys)
}

func (c *spanCopy) Apply(_ context.Context, b kv.WatchBatch, listing bool) error {
	if listing {
		c.setIncomplete()
	}
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	concernsReader := false
	for i := range b.Events {
		ev := &b.Events[i]
		c.passed(ev.KV.ModRevision - 1) // a watch yields its events in the order of their revisions
		if c.applyEvent(ev) {
			concernsReader = true
		}
	}
	if listing {
		return nil
	}
	c.revision = max(c.revision, b.Revision)
	c.passed(b.Revision)
	if concernsReader {
		c.changed()
	}
	return nil
}

// applyEvent changes a key, and reports whether the change matters to an application that reads its
// configuration from the span. Changes of locks and queues do not: they would only make all
// applications reload an unchanged configuration. The caller holds all.mu.
func (c *spanCopy) applyEvent(ev *kv.Event) (concernsReader bool) {
	key := string(ev.KV.Key)
	var before, after *kv.KeyValue
	if old, exists := c.keys[key]; exists {
		before = &old
	}
	if ev.Type == kv.DeleteEvent {
		delete(c.keys, key)
	} else {
		after = &ev.KV
		c.keys[key] = ev.KV
	}
	c.sorted = nil
	return !isLockOrQueue(keyclass.OfChange(before, after))
}

// passed gives the keys to the alignment, if it waits for them at rev or at an earlier revision.
// The caller holds all.mu.
func (c *spanCopy) passed(rev kv.Revision) {
	a := c.all.aligning
	if a == nil || !a.waiting[c] || rev < a.revision {
		return
	}
	a.keys[c.span] = c.sortedKeys()
	delete(a.waiting, c)
	if len(a.waiting) == 0 {
		close(a.done)
	}
}

// setIncomplete keeps snapshots from using the copy until the end of its next listing.
func (c *spanCopy) setIncomplete() {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	c.complete = false
	if a := c.all.aligning; a != nil && a.waiting[c] {
		a.failed = true
		clear(a.waiting)
		close(a.done)
	}
}

func (c *spanCopy) Listed(rev kv.Revision) error {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	c.complete, c.revision = true, rev
	c.origin, c.listed = c.follower.origin, c.follower.listed
	c.changed() // even equal keys can have another cluster ID, or a lower revision
	return nil
}

// sortedKeys returns the keys in ascending order. The caller holds all.mu.
func (c *spanCopy) sortedKeys() []kv.KeyValue {
	if c.sorted == nil {
		c.sorted = slices.SortedFunc(maps.Values(c.keys), func(a, b kv.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
	}
	return c.sorted
}
