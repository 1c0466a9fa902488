package mvcc

import (
	"bytes"
	"hash/maphash"
	"math/bits"
	"sync/atomic"
	"unsafe"

	"github.com/concord-kv/concord/kv"
)

// A slot of the hash table is one word, which readers load atomically. It contains a reference to a
// key record (40 bits) and a tag (24 bits of the key's hash). The value 0 marks a free slot, and
// slotDeleted marks a removed key. Collisions are resolved by linear probing.
//
// The hash function has a random seed, so that clients cannot choose keys that collide. The seed
// does not affect results.
const (
	slotDeleted  = 1
	tagShift     = 40
	minSlots     = 512
	migrateSlots = 32 // slots of the old table that each insert migrates
)

// table is the slot array of a hash table. To resize the hash table, its keys are gradually copied
// to a new array. The old array keeps its keys until it is freed, so a reader finds each key in at
// least one of the two.
type table struct {
	mem   unsafe.Pointer
	slots uint64
}

type tables struct {
	current table
	old     table // slots is 0 if there is no old table
}

// hashIndex is a hash table that maps each key to its stored data. Only the goroutine that writes
// to the store changes it.
type hashIndex struct {
	store     *Store
	seed      maphash.Seed
	tables    atomic.Pointer[tables]
	keys      atomic.Int64 // number of keys
	usedSlots uint64       // slots of the current table that are not free
	migrated  uint64       // slots of the old table that were migrated

	prefetched kv.Revision // prevents the compiler from removing the loads of Prefetch
}

func newTable(slots uint64) table {
	slots = (max(slots, minSlots) + minSlots - 1) &^ (minSlots - 1)
	n := int64(slots * 8)
	if n < pageSize {
		return table{mem: mapMemory(n), slots: slots}
	}
	n = (n + maxSystemPage - 1) &^ (maxSystemPage - 1)
	return table{mem: mapAligned(n, pageSize), slots: uint64(n / 8)}
}

// adviseHuge requests huge pages for the table. Call it when most of the table has been written.
func (t table) adviseHuge() {
	if n := int64(t.slots * 8); n >= pageSize {
		adviseHuge(t.mem, n)
	}
}

// slotsFor returns the table size at which n keys use about half of the slots.
func slotsFor(n int64) uint64 { return uint64(n)*2 + uint64(n)/8 }

func (t table) slot(i uint64) *uint64 { return (*uint64)(unsafe.Add(t.mem, i<<3)) }

// firstSlot maps the upper 32 bits of a hash to a slot. It supports tables of any size.
// Source: Lemire, "Fast random integer generation in an interval", 2019.
func (t table) firstSlot(hash uint32) uint64 {
	hi, _ := bits.Mul64(uint64(hash)<<32, t.slots)
	return hi
}

func (t table) nextSlot(i uint64) uint64 {
	i++
	if i == t.slots {
		return 0
	}
	return i
}

func (h *hashIndex) init(s *Store, keys int) {
	h.store = s
	h.seed = maphash.MakeSeed()
	t := newTable(slotsFor(int64(keys)))
	s.mem.mapped.Add(int64(t.slots * 8))
	h.tables.Store(&tables{current: t})
}

func (h *hashIndex) presize(keys int64) {
	old := h.tables.Load().current
	if slotsFor(keys) <= old.slots {
		return
	}
	t := newTable(slotsFor(keys))
	h.store.mem.mapped.Add(int64(t.slots*8) - int64(old.slots*8))
	h.tables.Store(&tables{current: t})
	unmapMemory(old.mem, int64(old.slots*8))
}

func (h *hashIndex) sum(key []byte) uint64 { return maphash.Bytes(h.seed, key) }

// find returns the record of a key, or 0. Readers and the writer may call it.
func (h *hashIndex) find(sum uint64, key []byte) ref {
	both := h.tables.Load()
	if _, r := h.probe(both.current, sum, key); r != 0 {
		return r
	}
	if both.old.slots != 0 {
		_, r := h.probe(both.old, sum, key)
		return r
	}
	return 0
}

func (h *hashIndex) probe(t table, sum uint64, key []byte) (slot uint64, r ref) {
	tag := sum & (1<<24 - 1)
	for i := t.firstSlot(uint32(sum >> 32)); ; i = t.nextSlot(i) {
		x := atomic.LoadUint64(t.slot(i))
		if x>>tagShift == tag && x > slotDeleted {
			r := ref(x & refMask)
			if bytes.Equal(h.store.key(r).bytes(), key) {
				return i, r
			}
		}
		if x == 0 {
			return 0, 0
		}
	}
}

// insert adds a new key. While the table is being resized, it also moves some keys to the new
// table.
func (h *hashIndex) insert(sum uint64, r ref) {
	h.keys.Add(1)
	both := h.tables.Load()
	h.usedSlots += h.insertInto(both.current, sum, r)
	if both.old.slots != 0 {
		h.migrate(migrateSlots * (1 + both.old.slots/both.current.slots))
	} else if h.usedSlots*4 > both.current.slots*3 {
		h.resize()
	}
}

// insertInto adds a key to a table. It returns the number of free slots that it used:
// 1, or 0 if it reused the slot of a removed key.
func (h *hashIndex) insertInto(t table, sum uint64, r ref) uint64 {
	entry := sum<<tagShift | uint64(r)
	for i := t.firstSlot(uint32(sum >> 32)); ; i = t.nextSlot(i) {
		if x := *t.slot(i); x <= slotDeleted {
			atomic.StoreUint64(t.slot(i), entry)
			return 1 - x
		}
	}
}

// insertConcurrently adds a key to a table. Unlike insertInto, it can be called by several
// goroutines at the same time.
func (h *hashIndex) insertConcurrently(t table, sum uint64, r ref) {
	entry := sum<<tagShift | uint64(r)
	for i := t.firstSlot(uint32(sum >> 32)); ; i = t.nextSlot(i) {
		if atomic.LoadUint64(t.slot(i)) == 0 && atomic.CompareAndSwapUint64(t.slot(i), 0, entry) {
			return
		}
	}
}

// replace points a key's entry in the hash table to a new record. Pass the key's hash, its old
// record and its new record. A new record of 0 removes the key.
func (h *hashIndex) replace(sum uint64, from, to ref) {
	both := h.tables.Load()
	entry := sum<<tagShift | uint64(to)
	if to == 0 {
		entry = slotDeleted
		h.keys.Add(-1)
	}
	// During a resize, the key can be in both tables.
	for _, t := range [...]table{both.current, both.old} {
		if t.slots == 0 {
			continue
		}
		for i := t.firstSlot(uint32(sum >> 32)); ; i = t.nextSlot(i) {
			x := *t.slot(i)
			if x > slotDeleted && ref(x&refMask) == from {
				atomic.StoreUint64(t.slot(i), entry)
				break
			}
			if x == 0 {
				break
			}
		}
	}
}

// resize creates a new hash table, in which the keys will use about half of the slots. Later calls
// of migrate move the keys to it.
func (h *hashIndex) resize() {
	both := h.tables.Load()
	t := newTable(slotsFor(h.keys.Load()))
	h.store.mem.mapped.Add(int64(t.slots * 8))
	h.usedSlots = 0
	h.migrated = 0
	h.tables.Store(&tables{current: t, old: both.current})
}

// migrate moves the keys from the next n slots of the old table to the new one. After the last
// slot, it schedules the old table to be freed.
func (h *hashIndex) migrate(n uint64) {
	both := h.tables.Load()
	if both.old.slots == 0 {
		return
	}
	for end := min(h.migrated+n, both.old.slots); h.migrated < end; h.migrated++ {
		x := *both.old.slot(h.migrated)
		if x <= slotDeleted {
			continue
		}
		r := ref(x & refMask)
		sum := uint64(h.store.key(r).hash())<<32 | x>>tagShift
		h.usedSlots += h.insertInto(both.current, sum, r)
	}
	if h.migrated == both.old.slots {
		old := both.old
		h.tables.Store(&tables{current: both.current})
		both.current.adviseHuge()
		h.store.retire(retired{kind: retiredTable, base: old.mem, size: int64(old.slots * 8)})
	}
}

// shrink does one step of moving the keys to a smaller hash table, if most slots are unused. It
// returns true if more steps may be needed.
func (h *hashIndex) shrink() (more bool) {
	both := h.tables.Load()
	if both.old.slots != 0 {
		h.migrate(4 * migrateSlots)
		return true
	}
	if both.current.slots > 16*minSlots && slotsFor(h.keys.Load())*4 < both.current.slots {
		h.resize()
		return true
	}
	return false
}

func (h *hashIndex) close() {
	both := h.tables.Load()
	for _, t := range [...]table{both.current, both.old} {
		if t.slots != 0 {
			unmapMemory(t.mem, int64(t.slots*8))
		}
	}
}

func (h *hashIndex) bytes() int64 {
	both := h.tables.Load()
	return int64(both.current.slots+both.old.slots) * 8
}
