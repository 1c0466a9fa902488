package mvcc

import "github.com/concord-kv/concord/kv"

// Change is the effect of one revision on one key.
type Change struct {
	Key []byte
	// Prev and New are the key before and after the revision. Their Version is 0 if the key does
	// not exist.
	Prev, New kv.KeyValue
	// Total is the number of different keys that were changed in this revision.
	Total int
}

// RevisionChanges calls yield once for each key that the revision rev changed, in transaction
// order. It does nothing if rev <= CompactRevision, or if rev is newer than the view.
//
// Each change is stored in *c and passed to yield. Its data points into the store's memory: do not
// modify it, or use it after yield returns.
func (v View) RevisionChanges(rev kv.Revision, c *Change, yield func(*Change)) {
	if !v.open || rev <= v.compacted || rev > v.rev {
		return
	}
	s := v.store
	var buf [1]uint64
	refs := s.entryRefs(s.index.get(rev), &buf)
	// replaced tracks the keys that the transaction has changed more than once. It maps the key's
	// position in the transaction to the index in refs of the key's last change.
	var replaced map[int64]int
	c.Total = 1
	if len(refs) > 1 {
		c.Total = 0
		for i, r := range refs {
			sub := s.version(ref(r)).fields().sub
			if sub == int64(c.Total) { // the first change of a key
				c.Total++
				continue
			}
			if replaced == nil {
				replaced = map[int64]int{}
			}
			replaced[sub] = i
		}
	}
	for i, r := range refs {
		now := s.version(ref(r))
		if replaced != nil {
			if last, ok := replaced[now.fields().sub]; ok && last != i {
				continue
			}
		}
		k := s.key(now.key())
		c.Key = k.bytes()
		c.Prev = kv.KeyValue{}
		c.New = kv.KeyValue{}
		if !now.tombstone() {
			c.New = newRecord(k, now).KeyValue
		}
		if p, ok := v.previous(now); ok {
			c.Prev = newRecord(k, p).KeyValue
		}
		yield(c)
	}
}
