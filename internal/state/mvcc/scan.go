package mvcc

import (
	"bytes"
	"sync/atomic"

	"github.com/concord-kv/concord/kv"
)

// leafKeys contains the key records of one leaf.
type leafKeys struct {
	n    int
	refs [leafItems]ref
}

// walk visits the keys in the range [key, end) in order. It calls yield once per leaf of the tree.
// Call epochs.pin first, so that the memory being read is not freed. Only the goroutine that writes
// to the store may skip that call.
func (t *tree) walk(key, end []byte, yield func(b *leafKeys) bool) {
	if kv.FromKey(end) {
		end = nil
	}
	var nodes [maxDepth]*inner
	var at [maxDepth]int
	r, height := t.rootAndHeight()
	for d := 0; d < height; d++ {
		nodes[d] = t.inner(r)
		at[d] = t.childIndex(nodes[d], key)
		r = nodes[d].child(at[d])
	}
	l := t.leaf(r)
	perm := atomic.LoadUint64(&l.perm)
	from, _ := t.search(l, perm, key)
	for {
		var b leafKeys
		for i := from; i < permCount(perm); i++ {
			b.refs[b.n] = ref(atomic.LoadUint64(&l.refs[permAt(perm, i)]))
			b.n++
		}
		last := t.trimToEnd(&b, end)
		if b.n > 0 && !yield(&b) {
			return
		}
		if last {
			return
		}
		// Go up to the lowest node that has another child, and then down to the first leaf of that
		// child.
		d := height - 1
		for d >= 0 && at[d]+1 >= nodes[d].count() {
			d--
		}
		if d < 0 {
			return
		}
		at[d]++
		r := nodes[d].child(at[d])
		for d++; d < height; d++ {
			nodes[d] = t.inner(r)
			at[d] = 0
			r = nodes[d].child(0)
		}
		l = t.leaf(r)
		from = 0
		perm = atomic.LoadUint64(&l.perm)
	}
}

// trimToEnd removes all keys that are greater than or equal to end from b, and reports whether it
// has removed any.
func (t *tree) trimToEnd(b *leafKeys, end []byte) bool {
	if len(end) == 0 || b.n == 0 || bytes.Compare(t.store.key(b.refs[b.n-1]).bytes(), end) < 0 {
		return false
	}
	for b.n > 0 && bytes.Compare(t.store.key(b.refs[b.n-1]).bytes(), end) >= 0 {
		b.n--
	}
	return true
}

// keyVersion is a key and one of its versions.
type keyVersion struct{ key, version ref }

// visibleVersion returns the version of the key at revision rev. It returns 0 if the
// key did not exist.
func (s *Store) visibleVersion(k keyRecord, rev kv.Revision) ref {
	r := k.newest()
	for r != 0 {
		v := s.version(r)
		if v.mod() <= rev {
			if v.tombstone() {
				return 0
			}
			return r
		}
		r = v.prev()
	}
	return 0
}

// scan calls yield with the keys in a range, as of revision rev. It loads all keys of a tree leaf
// in one batch, so that the CPU can serve their cache misses in parallel.
func (s *Store) scan(key, end []byte, rev kv.Revision, yield func(found []keyVersion) bool) {
	if len(end) == 0 {
		if r := s.hash.find(s.hash.sum(key), key); r != 0 {
			if v := s.visibleVersion(s.key(r), rev); v != 0 {
				yield([]keyVersion{{key: r, version: v}})
			}
		}
		return
	}
	var out [leafItems]keyVersion
	s.tree.walk(key, end, func(b *leafKeys) bool {
		var newest [leafItems]ref
		for i := range b.n {
			newest[i] = s.key(b.refs[i]).newest()
		}
		n := 0
		for i := range b.n {
			r := newest[i]
			if r == 0 {
				continue
			}
			v := s.version(r)
			if v.mod() > rev {
				r = s.visibleVersion(s.key(b.refs[i]), rev)
				if r == 0 {
					continue
				}
			} else if v.tombstone() {
				continue
			}
			out[n] = keyVersion{key: b.refs[i], version: r}
			n++
		}
		return n == 0 || yield(out[:n])
	})
}
