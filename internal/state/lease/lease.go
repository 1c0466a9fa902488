// Package lease tracks when keys expire. It stores leases with their attached keys, and keys that
// have their own TTL.
//
// The package reads no clock; the caller passes in the cluster time. Nothing expires by itself: a
// lease exists until [Table.Revoke] is called, even long after its deadline. [Table.Expired]
// returns the leases that can be revoked.
package lease

import (
	"encoding/binary"
	"iter"
	"math"
	"time"
	"unsafe"

	"github.com/tidwall/btree"

	"github.com/concord-kv/concord/kv"
)

// Lease is a granted lease.
type Lease struct {
	ID kv.LeaseID
	// TTL is the granted duration in milliseconds.
	TTL int64
	// Deadline is the time at which the lease expires, according to the cluster's replicated clock.
	Deadline kv.Time
	// Generation counts the renewals.
	Generation uint64
	// Creator is the name of the caller that has created the lease. It is empty until
	// [Table.SetCreator] is called.
	Creator string
}

// Duration returns the granted duration.
func (l Lease) Duration() time.Duration { return time.Duration(l.TTL) * time.Millisecond }

// Remaining returns the time from now until the deadline, or 0 after the deadline.
func (l Lease) Remaining(now kv.Time) time.Duration { return max(0, l.Deadline.Sub(now)) }

// record is a lease as stored in [Table].
type record struct {
	ttl      int64
	deadline kv.Time
	// indexedDeadline is the deadline under which the sorted index lists this lease. To stay cheap,
	// renewals do not update the index; [Table.Expired] does that later.
	indexedDeadline kv.Time
	generation      uint64
	creator         string
}

// Table stores leases and key deadlines. [New] creates one; the zero Table is
// not usable. Only one goroutine may use a Table at a time, but any number of
// goroutines may read the result of [Table.Copy].
type Table struct {
	leases *btree.Map[kv.LeaseID, record]
	// deadlines sorts the leases by deadline. Each element consists of a lease's indexedDeadline
	// and its ID, both big endian.
	deadlines *set
	// attached has one element per key with a lease: the lease ID (big endian), then the key.
	attached *set
	// ttls has one element per key with a TTL: the expiry time (big endian), then the key.
	ttls *set
	// creators counts the existing leases per caller that created them. The map key is the caller's
	// name.
	creators *btree.Map[string, creator]
	// scratch is the memory for the strings that deadlineEntry and keyEntry return.
	scratch []byte
}

// New returns an empty table.
func New() *Table {
	return &Table{
		leases: new(btree.Map[kv.LeaseID, record]), deadlines: newSet(), attached: newSet(), ttls: newSet(),
		creators: new(btree.Map[string, creator]),
	}
}

// Copy returns a read-only copy in O(1) time. Later changes of t do not affect it.
func (t *Table) Copy() *Table {
	return &Table{
		leases: t.leases.Copy(), deadlines: t.deadlines.copy(), attached: t.attached.copy(), ttls: t.ttls.copy(), creators: t.creators.Copy(),
	}
}

// Len returns the number of leases.
func (t *Table) Len() int { return t.leases.Len() }

// Attached returns the number of keys that are attached to leases.
func (t *Table) Attached() int { return t.attached.count }

// TTLs returns the number of keys that have a TTL.
func (t *Table) TTLs() int { return t.ttls.count }

// Get returns the lease with this ID.
func (t *Table) Get(id kv.LeaseID) (Lease, bool) {
	r, ok := t.leases.Get(id)
	return r.lease(id), ok
}

func (r record) lease(id kv.LeaseID) Lease {
	return Lease{ID: id, TTL: r.ttl, Deadline: r.deadline, Generation: r.generation, Creator: r.creator}
}

// All yields the leases in order of their IDs.
func (t *Table) All() iter.Seq[Lease] {
	return func(yield func(Lease) bool) {
		t.leases.Scan(func(id kv.LeaseID, r record) bool { return yield(r.lease(id)) })
	}
}

// Grant adds a lease that expires ttl milliseconds after now. It returns
// [kv.ErrLeaseExists] if the ID is in use.
func (t *Table) Grant(id kv.LeaseID, ttl int64, now kv.Time) (Lease, error) {
	if _, ok := t.leases.Get(id); ok {
		return Lease{}, kv.ErrLeaseExists
	}
	l := Lease{ID: id, TTL: ttl, Deadline: now + kv.Time(ttl)}
	t.insert(l)
	return l, nil
}

func (t *Table) insert(l Lease) {
	t.leases.Set(l.ID, record{ttl: l.TTL, deadline: l.Deadline, indexedDeadline: l.Deadline, generation: l.Generation})
	t.deadlines.insert(t.deadlineEntry(l.Deadline, l.ID))
}

// Renew sets the lease's deadline to now + TTL, and increments its renewal counter,
// [Lease.Generation]. It returns [kv.ErrLeaseNotFound] if the lease does not exist.
func (t *Table) Renew(id kv.LeaseID, now kv.Time) (Lease, error) {
	r, ok := t.leases.Get(id)
	if !ok {
		return Lease{}, kv.ErrLeaseNotFound
	}
	r.deadline = now + kv.Time(r.ttl)
	r.generation++
	t.leases.Set(id, r)
	return r.lease(id), nil
}

// Revoke removes a lease and detaches its keys. It reports whether the lease existed.
func (t *Table) Revoke(id kv.LeaseID) bool {
	r, ok := t.leases.Delete(id)
	if !ok {
		return false
	}
	t.deadlines.remove(t.deadlineEntry(r.indexedDeadline, id))
	t.countLeases(r.creator, -1)
	var keys []string
	for key := range t.Keys(id) {
		keys = append(keys, string(key))
	}
	for _, key := range keys {
		t.Detach(id, []byte(key))
	}
	return true
}

// Keys yields the keys that are attached to a lease, in order. The keys are part of the table's
// memory: do not change them, and do not change the table during the iteration.
func (t *Table) Keys(id kv.LeaseID) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		var prefix [8]byte
		binary.BigEndian.PutUint64(prefix[:], uint64(id))
		for e := range t.attached.from(string(prefix[:])) {
			if binary.BigEndian.Uint64(e) != uint64(id) || !yield(e[8:]) {
				return
			}
		}
	}
}

// Attach attaches a key to a lease. The lease must exist.
func (t *Table) Attach(id kv.LeaseID, key []byte) {
	t.attached.insert(t.keyEntry(uint64(id), key))
}

// Detach detaches a key from a lease.
func (t *Table) Detach(id kv.LeaseID, key []byte) {
	t.attached.remove(t.keyEntry(uint64(id), key))
}

// SetTTL changes the expiry time of a key from old to expires. Zero means that the key has no TTL.
func (t *Table) SetTTL(key []byte, old, expires kv.Time) {
	if old == expires {
		return
	}
	if old != 0 {
		t.ttls.remove(t.keyEntry(uint64(old), key))
	}
	if expires != 0 {
		t.ttls.insert(t.keyEntry(uint64(expires), key))
	}
}

// Expired appends the expired leases to the slice, up to a total length of max. It also reports
// whether there may be more.
//
// It modifies the table's index of deadlines, which can change the result of NextDeadline.
func (t *Table) Expired(leases []Lease, now kv.Time, max int) (_ []Lease, more bool) {
	type indexEntry struct {
		id       kv.LeaseID
		deadline kv.Time
	}
	var renewed []indexEntry
	for e := range t.deadlines.from("") {
		deadline, id := kv.Time(binary.BigEndian.Uint64(e)), kv.LeaseID(binary.BigEndian.Uint64(e[8:]))
		if deadline > now {
			break
		}
		if len(leases) >= max || len(renewed) >= max {
			more = true
			break
		}
		if r, _ := t.leases.Get(id); r.deadline > now {
			renewed = append(renewed, indexEntry{id: id, deadline: deadline})
		} else {
			leases = append(leases, r.lease(id))
		}
	}
	// Renewed leases are still indexed under their old deadlines. Move them to their new ones.
	for _, e := range renewed {
		t.deadlines.remove(t.deadlineEntry(e.deadline, e.id))
		r, _ := t.leases.Get(e.id)
		r.indexedDeadline = r.deadline
		t.leases.Set(e.id, r)
		t.deadlines.insert(t.deadlineEntry(r.deadline, e.id))
	}
	return leases, more
}

// ExpiredKeys yields the keys that have expired by the given time, with their expiry times,
// earliest first. The keys are not copies. Do not modify them, and do not change the table during
// the iteration.
func (t *Table) ExpiredKeys(now kv.Time) iter.Seq2[kv.Time, []byte] {
	return func(yield func(kv.Time, []byte) bool) {
		for e := range t.ttls.from("") {
			expires := kv.Time(binary.BigEndian.Uint64(e))
			if expires > now || !yield(expires, e[8:]) {
				return
			}
		}
	}
}

// NextDeadline returns a time before which no lease or key expires, or [math.MaxInt64] if
// there is no deadline. The next lease can expire later than this time, because a renewal
// does not update the index of deadlines.
func (t *Table) NextDeadline() kv.Time {
	next := kv.Time(math.MaxInt64)
	for _, s := range [...]*set{t.deadlines, t.ttls} {
		for e := range s.from("") {
			next = min(next, kv.Time(binary.BigEndian.Uint64(e)))
			break
		}
	}
	return next
}

// deadlineEntry returns the entry of a lease in Table.deadlines. The string uses the memory of
// Table.scratch and is valid until the next call of deadlineEntry or keyEntry.
func (t *Table) deadlineEntry(deadline kv.Time, id kv.LeaseID) string {
	t.scratch = binary.BigEndian.AppendUint64(t.scratch[:0], uint64(deadline))
	t.scratch = binary.BigEndian.AppendUint64(t.scratch, uint64(id))
	return unsafe.String(&t.scratch[0], len(t.scratch))
}

// keyEntry returns idOrTime in big endian, followed by key. Pass a lease ID for an element of
// Table.attached, or an expiry time for one of Table.ttls. The result is valid until the next call
// of deadlineEntry or keyEntry.
func (t *Table) keyEntry(idOrTime uint64, key []byte) string {
	t.scratch = append(binary.BigEndian.AppendUint64(t.scratch[:0], idOrTime), key...)
	return unsafe.String(&t.scratch[0], len(t.scratch))
}
