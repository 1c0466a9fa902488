package mvcc

import (
	"fmt"
	"unsafe"

	"github.com/concord-kv/concord/kv"
)

// Record is a key with its metadata at one revision. Key and Value of a Record from a [Tx] are
// memory of the store: they must not be changed, and are valid only until the next call of
// Tx.Commit, CompactStep, Load or Close. Clone returns a copy.
type Record struct{ kv.KeyValue }

// Clone returns a copy that the caller owns.
func (r Record) Clone() kv.KeyValue {
	buf := make([]byte, len(r.Key)+len(r.Value))
	n := copy(buf, r.Key)
	copy(buf[n:], r.Value)
	out := r.KeyValue
	out.Key = buf[:n:n]
	out.Value = buf[n:]
	return out
}

// Tx is a write transaction. It reads its own changes. Readers see all changes together
// after Commit.
type Tx struct {
	s        *Store
	open     bool
	versions []ref // versions written by this transaction, in order
	keys     int64 // number of different keys in versions
	counting bool  // the transaction has created or deleted keys
}

// Begin starts a transaction. Only one transaction can be open.
func (s *Store) Begin() *Tx {
	if s.tx.open {
		panic("mvcc: Begin during an open transaction")
	}
	s.tx.open = true
	return &s.tx
}

// Revision returns the revision that Commit will create if there are changes.
func (t *Tx) Revision() kv.Revision { return t.s.Revision() + 1 }

// Changed reports whether the transaction has changes.
func (t *Tx) Changed() bool { return len(t.versions) > 0 }

// Get returns the key, including changes of this transaction. It returns false if the key does
// not exist.
func (t *Tx) Get(key []byte) (Record, bool) {
	s := t.s
	r := s.hash.find(s.hash.sum(key), key)
	if r == 0 {
		return Record{}, false
	}
	k := s.key(r)
	v := s.version(k.newest())
	if v.tombstone() {
		return Record{}, false
	}
	return newRecord(k, v), true
}

// Range is like [View.Range], but includes changes of this transaction.
func (t *Tx) Range(r *kv.Range) (kv.RangeResult, error) {
	v := View{store: t.s, rev: t.s.Revision(), compacted: t.s.CompactRevision(), open: true}
	if t.Changed() {
		v.rev++
	}
	return v.Range(r)
}

// Ascend calls yield for each key of a range, in key order. It includes the changes of this
// transaction. The function yield must not write to the store.
func (t *Tx) Ascend(key, end []byte, yield func(Record) bool) {
	s := t.s
	s.scan(key, end, t.Revision(), func(found []keyVersion) bool {
		for _, f := range found {
			if !yield(newRecord(s.key(f.key), s.version(f.version))) {
				return false
			}
		}
		return true
	})
}

// Put writes a key. It returns the new record and the previous one. If the key did not
// exist, prev is the zero Record.
func (t *Tx) Put(key, value []byte, lease kv.LeaseID, expires kv.Time) (now, prev Record) {
	s := t.s
	t.checkWrite(key)
	sum := s.hash.sum(key)
	f := fields{create: t.Revision(), version: 1, lease: lease, expires: expires, value: value}
	r := s.hash.find(sum, key)
	if r == 0 {
		t.beginCount()
		r, k := writeKey(&s.keys, key, uint32(sum>>32), 0)
		t.write(k, r, &f, false)
		s.hash.insert(sum, r)
		s.tree.insert(key, r)
		add(&s.counts.keys, 1)
		add(&s.counts.live, int64(len(key)+len(value)))
		return t.result(k, &f), Record{}
	}
	k := s.key(r)
	old := s.version(k.newest())
	if old.tombstone() {
		t.beginCount()
		s.tree.addLive(key, 1)
		add(&s.counts.keys, 1)
		add(&s.counts.live, int64(len(key)+len(value)))
	} else {
		prev = newRecord(k, old)
		f.create = prev.CreateRevision
		f.version = prev.Version + 1
		add(&s.counts.live, int64(len(value)-len(prev.Value)))
	}
	t.write(k, r, &f, false)
	return t.result(k, &f), prev
}

func (t *Tx) result(k keyRecord, f *fields) Record {
	return Record{KeyValue: kv.KeyValue{
		Key: k.bytes(), Value: f.value, CreateRevision: f.create, ModRevision: t.Revision(),
		Version: f.version, Lease: f.lease, Expires: f.expires,
	}}
}

// Delete deletes a key and returns its previous record, if it existed.
func (t *Tx) Delete(key []byte) (prev Record, existed bool) {
	s := t.s
	t.checkWrite(key)
	r := s.hash.find(s.hash.sum(key), key)
	if r == 0 {
		return Record{}, false
	}
	k := s.key(r)
	old := s.version(k.newest())
	if old.tombstone() {
		return Record{}, false
	}
	prev = newRecord(k, old)
	t.beginCount()
	s.tree.addLive(key, -1)
	add(&s.counts.keys, -1)
	add(&s.counts.live, -int64(len(prev.Key)+len(prev.Value)))
	t.write(k, r, &fields{}, true)
	return prev, true
}

func (t *Tx) checkWrite(key []byte) {
	if !t.open {
		panic("mvcc: write outside of a transaction")
	}
	if len(key) == 0 || len(key) > maxKey {
		panic(fmt.Sprintf("mvcc: invalid key length %d: the limits were not checked", len(key)))
	}
}

// write adds a new version of a key. k is the key's record in the store, and r points to k. Readers
// see the version only after Commit.
func (t *Tx) write(k keyRecord, r ref, f *fields, tombstone bool) {
	s := t.s
	mod := t.Revision()
	prev := k.newest()
	f.sub = t.keys
	t.keys++
	if prev != 0 {
		old := s.version(prev)
		if !old.tombstone() {
			add(&s.counts.history, old.size())
		}
		if old.mod() == mod { // this transaction has already written the key
			f.sub = old.fields().sub
			t.keys--
		}
	}
	head, size := encodeHead(f, mod, tombstone)
	if tombstone {
		add(&s.counts.history, size)
		add(&s.counts.deletes, 1)
	} else {
		add(&s.counts.puts, 1)
	}
	var v ref
	var p unsafe.Pointer
	if head&flagLarge != 0 {
		v, p = s.mem.allocLarge(size, int64(mod))
		populate(p, size)
	} else {
		v, p = s.versions.alloc(size)
		s.versions.maxRev = int64(mod)
	}
	writeFields(p, head, mod, f)
	w := version{words: (*[8]uint64)(p)}
	w.words[0] = head | uint64(prev)
	w.words[1] |= uint64(r)
	k.setNewest(v)
	add(&s.counts.versions, 1)
	t.versions = append(t.versions, v)
	f.value = w.fields().value
}

// Commit publishes the changes and wakes the watchers of the changed keys. It returns
// the current revision, which increases by one if there are changes.
func (t *Tx) Commit() kv.Revision {
	s := t.s
	if !t.open {
		panic("mvcc: Commit outside of a transaction")
	}
	t.open = false
	if len(t.versions) == 0 {
		return s.Revision()
	}
	rev := t.Revision()
	if len(t.versions) == 1 {
		s.index.set(rev, uint64(t.versions[0]))
	} else {
		s.index.set(rev, s.writeList(t.versions, rev))
	}
	s.rev.Store(int64(rev))
	t.endCount()
	// Notify the watchers only after the new revision was published in s.rev. A watcher that
	// registers too late for the notification then sees the changes when it reads the store.
	s.hub.notify(rev, t.versions)
	s.hub.notified.Store(int64(rev))
	t.versions = t.versions[:0]
	t.keys = 0
	if cap(t.versions) > 1<<16 {
		t.versions = nil
	}
	if len(s.retired.items)-s.retired.first >= retireBatch {
		s.reclaim(2 * retireBatch)
	}
	return rev
}

// Discard closes a transaction that has changed nothing. It panics if there are changes.
func (t *Tx) Discard() {
	if len(t.versions) > 0 {
		panic("mvcc: Discard of a transaction with changes")
	}
	t.open = false
}
