package mvcc

import (
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/kv"
)

// Options configures a [Store]. The zero value is valid.
type Options struct {
	// Keys is the expected number of keys. It determines the initial size of the hash table,
	// which grows if necessary.
	Keys int
	// TightBytes is a threshold for the memory usage of the store, in bytes. Above it, compaction
	// spends more CPU time to return unused memory to the system. 0 means no threshold.
	TightBytes int64
	// MaxLoadBytes limits the memory that [Store.Load] may use; 0 means no limit. If Load needs
	// more, it fails with the code ResourceExhausted.
	MaxLoadBytes int64
}

// Store is the key space. One goroutine, the writer, must make all calls of Begin,
// SetCompacted, AdvanceRevision, Prefetch, CompactStep, Load, Close, and the methods of [Tx].
// All other methods may be called concurrently.
type Store struct {
	// mem is the memory that holds all keys and their versions. Readers may only call mem.at.
	// Everything else in mem is reserved for the goroutine that writes to the store.
	mem       *arena
	epochs    *epochs
	retired   retireList
	versions  bumpAllocator // new versions
	survivors bumpAllocator // versions moved from sparse pages
	keys      bumpAllocator

	// Read by all goroutines, changed by the writer.
	hash  hashIndex
	tree  tree
	index revisionIndex

	// The current and the compacted revision never decrease. Only the writer changes them.
	rev       atomic.Int64
	compacted atomic.Int64

	hub       *Hub
	shared    sharedEvents
	keyCount  atomic.Uint64 // see count.go
	oldCounts oldCounts
	tx        Tx
	compact   compaction
	counts    counts
	unmapped  atomic.Bool // Close has unmapped the memory

	longList     sync.Mutex // see findMany
	maxLoadBytes int64      // see Options
}

type counts struct {
	keys, versions, live, history, pinned atomic.Int64
	puts, deletes                         atomic.Int64
}

// add adds n to a counter that only one goroutine changes. This is faster than an atomic addition.
func add(c *atomic.Int64, n int64) { c.Store(c.Load() + n) }

// New returns an empty store at revision 1.
func New(o Options) *Store {
	s := &Store{mem: newArena(), epochs: newEpochs(), maxLoadBytes: o.MaxLoadBytes}
	s.mem.tightBytes = o.TightBytes
	s.versions = bumpAllocator{arena: s.mem, kind: pageVersions}
	s.survivors = bumpAllocator{arena: s.mem, kind: pageVersions}
	s.keys = bumpAllocator{arena: s.mem, kind: pageKeys}
	s.hash.init(s, o.Keys)
	s.tree.init(s, &s.keys)
	s.index.init(s.mem)
	s.hub = newHub(s)
	s.tx.s = s
	s.rev.Store(1)
	s.hub.notified.Store(1)
	s.compact.next = 1
	return s
}

// Close frees all memory as soon as no view is open. Later views are empty and return
// [kv.ErrClosed].
func (s *Store) Close() {
	s.epochs.current.Store(closedEpoch)
	s.unmapIfIdle()
}

// Freed reports whether the store has released its memory. This happens once the store and all its
// views are closed.
func (s *Store) Freed() bool { return s.unmapped.Load() }

func (s *Store) unmapIfIdle() {
	if !s.epochs.idle() {
		return
	}
	isFirst := s.unmapped.CompareAndSwap(false, true)
	if isFirst {
		s.hash.close()
		for _, r := range s.retired.items[s.retired.first:] {
			if r.kind == retiredTable {
				unmapMemory(r.base, r.size)
			}
		}
		s.mem.close()
	}
}

func (s *Store) pin() (pin, bool) {
	p, ok := s.epochs.pin()
	if !ok {
		s.unmapIfIdle() // this attempt may have prevented another goroutine from unmapping
	}
	return p, ok
}

func (s *Store) unpin(p pin) {
	s.epochs.unpin(p)
	if s.epochs.current.Load() == closedEpoch {
		s.unmapIfIdle()
	}
}

// Revision returns the current revision.
func (s *Store) Revision() kv.Revision { return kv.Revision(s.rev.Load()) }

// CompactRevision returns the oldest readable revision, or 0 before the first compaction.
func (s *Store) CompactRevision() kv.Revision { return kv.Revision(s.compacted.Load()) }

// Hub returns the registry of watchers.
func (s *Store) Hub() *Hub { return s.hub }

// AdvanceRevision jumps to a higher revision without changing any keys. A restored cluster uses it
// to start above the revisions of the old cluster.
//
// It marks all earlier revisions as compacted, but does not free their memory. Use it only just
// before writing a snapshot.
func (s *Store) AdvanceRevision(rev kv.Revision) {
	if rev <= s.Revision() || s.tx.open {
		panic("mvcc: AdvanceRevision to a lower revision or during a transaction")
	}
	s.rev.Store(int64(rev))
	s.hub.notified.Store(int64(rev))
	s.compacted.Store(int64(rev))
	s.compact = compaction{next: rev, target: rev, prunedRevision: rev}
}

// Get returns a copy of a key at the current revision. It needs no view.
func (s *Store) Get(key []byte) (kv.KeyValue, bool) {
	p, ok := s.pin()
	if !ok {
		return kv.KeyValue{}, false
	}
	defer s.unpin(p)
	return s.get(key, s.Revision())
}

// get reads a key at revision rev. Any goroutine other than the store's writer must first call
// epochs.pin, so that the memory is not freed during the read.
func (s *Store) get(key []byte, rev kv.Revision) (kv.KeyValue, bool) {
	r := s.hash.find(s.hash.sum(key), key)
	if r == 0 {
		return kv.KeyValue{}, false
	}
	k := s.key(r)
	v := s.visibleVersion(k, rev)
	if v == 0 {
		return kv.KeyValue{}, false
	}
	return newRecord(k, s.version(v)).Clone(), true
}

// View is an immutable read view of the store at one revision. It can be copied, but must be
// closed exactly once. While a view is open, the memory of its data is not freed. Its methods
// may be called concurrently.
type View struct {
	store          *Store
	pin            pin
	open           bool
	rev, compacted kv.Revision
}

// View opens a view at the current revision in constant time. It never blocks.
func (s *Store) View() View {
	p, ok := s.pin()
	if !ok {
		return View{store: s}
	}
	// Between the two atomic loads, a concurrent compaction can make the compacted revision greater
	// than rev. In this case, load both again.
	for {
		rev, compacted := s.Revision(), s.CompactRevision()
		if compacted <= rev {
			return View{store: s, pin: p, open: true, rev: rev, compacted: compacted}
		}
	}
}

// Close allows the store to free memory that only this view needs.
func (v View) Close() {
	if v.open {
		v.store.unpin(v.pin)
	}
}

// Revision returns the revision of the view, or 0 if the store was closed.
func (v View) Revision() kv.Revision { return v.rev }

// CompactRevision returns the oldest revision that can be read through the view.
func (v View) CompactRevision() kv.Revision { return v.compacted }

// Get returns a copy of the key at revision rev; 0 means the revision of the view. It returns
// false if the key did not exist at rev, or if rev is compacted or newer than the view.
func (v View) Get(key []byte, rev kv.Revision) (kv.KeyValue, bool) {
	if rev == 0 {
		rev = v.rev
	}
	if !v.open || rev < v.compacted || rev > v.rev {
		return kv.KeyValue{}, false
	}
	return v.store.get(key, rev)
}

// Stats contains the statistics of a store. All sizes are in bytes.
type Stats struct {
	// Keys is the number of keys at the current revision.
	Keys int64
	// Versions is the number of version records in memory, including tombstones and history.
	Versions int64
	// LiveBytes is the size of the keys and values at the current revision.
	// HistoryBytes is the size of replaced versions and tombstones.
	LiveBytes, HistoryBytes int64
	// MemoryBytes is the memory mapped outside of the Go heap. PinnedBytes is the part
	// of it that is retained only for open views.
	MemoryBytes, PinnedBytes int64
	// KeyBytes, VersionBytes, TreeBytes, HashBytes and IndexBytes are parts of MemoryBytes.
	KeyBytes, VersionBytes, TreeBytes, HashBytes, IndexBytes int64
	// Puts and Deletes are the numbers of puts and of deleted keys since New was called.
	Puts, Deletes int64
}

// Stats returns the statistics of the store.
func (s *Store) Stats() Stats {
	m := s.mem
	return Stats{
		Keys:         s.counts.keys.Load(),
		Versions:     s.counts.versions.Load(),
		LiveBytes:    s.counts.live.Load(),
		HistoryBytes: s.counts.history.Load(),
		MemoryBytes:  m.mapped.Load(),
		PinnedBytes:  s.counts.pinned.Load(),
		KeyBytes:     m.kindBytes[pageKeys].Load(),
		VersionBytes: m.kindBytes[pageVersions].Load() + m.kindBytes[pageLarge].Load(),
		TreeBytes:    m.kindBytes[pageLeaves].Load() + m.kindBytes[pageInners].Load(),
		HashBytes:    s.hash.bytes(),
		IndexBytes:   m.kindBytes[pageIndex].Load(),
		Puts:         s.counts.puts.Load(),
		Deletes:      s.counts.deletes.Load(),
	}
}
