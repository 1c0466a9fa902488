package mvcc

import (
	"bytes"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/kv"
)

// maxTakenRevisions is how many revisions with changes a watcher can remember until the next
// TakeRevisions call. If there are more, that call reports that its list is incomplete.
const maxTakenRevisions = 16

// Hub is the registry of watchers. It finds watchers of single keys in a map and
// watchers of ranges in an interval tree. The cost of a commit therefore depends only
// on the watchers of the changed keys. All methods may be called concurrently.
type Hub struct {
	s        *Store
	active   atomic.Int64 // number of registered watchers
	notified atomic.Int64

	mu sync.Mutex
	// keys contains the watchers of single keys by the hash of the key. Watchers with equal
	// hashes are in a linked list.
	keys   map[uint32]*Watcher
	filter bloomFilter // the hashes in keys, and some that were removed
	ranges intervalTree
}

// Watcher records the revisions that changed a key range. It must not be used
// concurrently. To save an allocation, it can be a field of a larger struct.
type Watcher struct {
	hub     *Hub // nil if the watcher is not registered
	request *kv.WatchRequest
	waker   Waker

	// Guarded by hub.mu.
	node       *intervalNode // nil for a single key
	next, prev *Watcher      // watchers of the same range or the same hash
	// These fields list the revisions at which a watched key has changed since the last call of
	// TakeRevisions. If there are more than maxTakenRevisions, the list is incomplete.
	first, last kv.Revision
	between     []kv.Revision
	count       int // number of these revisions
}

// Waker is notified when a key in the range of a watcher changes.
type Waker interface{ Wake() }

func newHub(s *Store) *Hub { return &Hub{s: s, keys: map[uint32]*Watcher{}} }

// Watchers returns the number of registered watchers.
func (h *Hub) Watchers() int64 { return h.active.Load() }

// Register registers w, which must be new or closed, for the keys that r selects. r
// must not be changed until Close. Every later commit that changes these keys wakes the
// watcher. Every earlier change is visible in views that are opened after Register
// returns. A change can be in both groups; the watcher must skip revisions that it has
// already read.
//
// The committing goroutine calls waker.Wake once for all changes until the next call of
// TakeRevisions. The hub is locked during the call, so Wake must return immediately and
// must not call methods of the watcher. Wake may be called before Register returns, but
// not after Close returns.
func (h *Hub) Register(w *Watcher, r *kv.WatchRequest, waker Waker) {
	*w = Watcher{hub: h, request: r, waker: waker}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.active.Add(1)
	if len(r.End) == 0 {
		hash := h.hash(r.Key)
		h.keys[hash] = w.prepend(h.keys[hash])
		if h.filter.full() {
			h.filter = newBloomFilter(h.keys)
		}
		h.filter.add(hash)
		return
	}
	end := r.End
	if kv.FromKey(end) {
		end = nil
	}
	both := string(r.Key) + string(end) // one allocation for both strings
	w.node = h.ranges.insert(both[:len(r.Key)], both[len(r.Key):])
	w.node.watchers = w.prepend(w.node.watchers)
}

// hash returns the upper 32 bits of the key's hash. The store saves the same bits with each key.
func (h *Hub) hash(key []byte) uint32 { return uint32(h.s.hash.sum(key) >> 32) }

func (w *Watcher) prepend(first *Watcher) *Watcher {
	w.next = first
	if first != nil {
		first.prev = w
	}
	return w
}

// NotifiedRevision returns the revision up to which all registered watchers were notified. It can
// be one less than the current revision.
//
// A watcher can call NotifiedRevision and then TakeRevisions. If TakeRevisions returns nothing, the
// watcher has received all changes up to the notified revision.
func (h *Hub) NotifiedRevision() kv.Revision { return kv.Revision(h.notified.Load()) }

// NotifiedRevision returns the result of [Hub.NotifiedRevision].
func (w *Watcher) NotifiedRevision() kv.Revision { return w.hub.NotifiedRevision() }

// Close removes the watcher from its hub. It does nothing if the watcher is not registered.
func (w *Watcher) Close() {
	h := w.hub
	if h == nil {
		return
	}
	w.hub = nil
	h.mu.Lock()
	defer h.mu.Unlock()
	h.active.Add(-1)
	if w.next != nil {
		w.next.prev = w.prev
	}
	switch {
	case w.prev != nil:
		w.prev.next = w.next
	case w.node != nil:
		w.node.watchers = w.next
		if w.next == nil {
			h.ranges.remove(w.node)
		}
	case w.next != nil:
		h.keys[h.hash(w.request.Key)] = w.next
	default:
		delete(h.keys, h.hash(w.request.Key))
	}
}

// TakeRevisions appends to dst the revisions in which a watched key has changed since the last
// call, oldest first. If there are too many, it appends only the first and the last one, and
// returns false. The caller must then read every revision between these two.
func (w *Watcher) TakeRevisions(dst []kv.Revision) (revs []kv.Revision, all bool) {
	w.hub.mu.Lock()
	defer w.hub.mu.Unlock()
	n := w.count
	w.count = 0
	if n > 0 {
		dst = append(dst, w.first)
	}
	if n <= maxTakenRevisions {
		dst = append(dst, w.between...)
	}
	if n > 1 {
		dst = append(dst, w.last)
	}
	w.between = w.between[:0]
	return dst, n <= maxTakenRevisions
}

// addRevision records a revision. It wakes the watcher if this is the first revision since the
// last call of TakeRevisions. The caller holds hub.mu.
func (w *Watcher) addRevision(rev kv.Revision) {
	if w.count > 0 && w.last == rev {
		return
	}
	if w.count > 1 && w.count < maxTakenRevisions {
		w.between = append(w.between, w.last)
	}
	w.last = rev
	w.count++
	if w.count == 1 {
		w.first = rev
		w.waker.Wake()
	}
}

// notify wakes the watchers of the changed keys.
func (h *Hub) notify(rev kv.Revision, touched []ref) {
	if h.active.Load() == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range touched {
		record := h.s.key(h.s.version(r).key())
		key := record.bytes()
		if hash := record.hash(); h.filter.mayContain(hash) {
			for w := h.keys[hash]; w != nil; w = w.next {
				if bytes.Equal(w.request.Key, key) {
					w.addRevision(rev)
				}
			}
		}
		h.ranges.visitContaining(key, func(w *Watcher) {
			for ; w != nil; w = w.next {
				w.addRevision(rev)
			}
		})
	}
}
