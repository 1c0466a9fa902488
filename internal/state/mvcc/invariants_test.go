package mvcc

import (
	"bytes"
	"testing"
)

// checkStore checks the invariants between transactions: the tree is complete and in
// order, the hash table and the tree have the same keys, and the number of live bytes
// of each page is correct.
func checkStore(t testing.TB, s *Store) {
	t.Helper()
	live := map[uint32]int64{}
	var last []byte
	keys := int64(0)
	s.tree.walk(nil, []byte{0}, func(b *leafKeys) bool {
		for _, r := range b.refs[:b.n] {
			k := s.key(r)
			if last != nil && bytes.Compare(last, k.bytes()) >= 0 {
				t.Fatalf("key %q follows key %q", k.bytes(), last)
			}
			last = bytes.Clone(k.bytes())
			keys++
			if got := s.hash.find(s.hash.sum(last), last); got != r {
				t.Fatalf("the hash table has record %x for key %q, but the tree has %x", got, last, r)
			}
			live[r.slot()] += k.size()
			owner := r
			for at := k.newest(); at != 0; at = s.version(at).prev() {
				v := s.version(at)
				if at == s.compact.unmoved {
					owner = ref(s.compact.evacuating)<<offBits | ref(s.compact.offset>>unitShift)
					live[owner.slot()] += k.size()
				}
				if v.key() != owner || v.head()&flagDead != 0 {
					t.Fatalf("a version of key %q at revision %d is dead or belongs to a different key", last, v.mod())
				}
				live[at.slot()] += v.size()
			}
		}
		return true
	})
	if got := s.hash.keys.Load(); got != keys {
		t.Fatalf("the hash table has %d keys, but the tree has %d", got, keys)
	}
	root, height := s.tree.rootAndHeight()
	c := &nodeChecker{t, s, live}
	c.check(root, height, fences{})
	var buf [1]uint64
	for rev := s.compact.next; rev <= s.Revision(); rev++ {
		if s.index.slot(rev) == nil {
			rev |= offMask // skip revisions without an index page
			continue
		}
		if e := s.index.get(rev); e&entryIsList != 0 {
			live[ref(e&refMask).slot()] += 32 + 8*int64(len(s.entryRefs(e, &buf)))
		}
	}
	for _, r := range s.retired.items[s.retired.first:] {
		switch r.kind {
		case retiredLeaf:
			live[r.ref.slot()] += leafSize
		case retiredInner:
			live[r.ref.slot()] += innerSize
		}
	}
	checkPageInfos(t, s, live)
}

// checkPageInfos compares the live bytes of each page with its pageInfo.
func checkPageInfos(t testing.TB, s *Store, live map[uint32]int64) {
	t.Helper()
	dead := int64(0)
	for slot := uint32(1); slot < s.mem.slots; slot++ {
		p := s.mem.info(slot)
		have := p.live
		for _, b := range [...]*bumpAllocator{&s.versions, &s.survivors, &s.keys} {
			if b.openSlot == slot {
				have += b.live
				p.used = b.used
			}
		}
		if p.kind != pageFree && p.kind != pageIndex && have != live[slot] {
			t.Fatalf("page %d (%+v) counts %d live bytes, but has %d", slot, *p, have, live[slot])
		}
		if (p.kind == pageKeys || p.kind == pageVersions) && !p.retired {
			dead += int64(p.used) - have
		}
	}
	if dead != s.compact.dead {
		t.Fatalf("%d bytes are dead, but the store counts %d", dead, s.compact.dead)
	}
}

// countBelow returns the number of live keys below a node.
func countBelow(s *Store, r ref, height int) (n uint32) {
	if height == 0 {
		l := s.tree.leaf(r)
		return s.tree.countLive(l.refs[:permCount(l.perm)], 0)
	}
	for i := range s.tree.inner(r).count() {
		n += countBelow(s, s.tree.inner(r).child(i), height-1)
	}
	return n
}

type nodeChecker struct {
	t    testing.TB
	s    *Store
	live map[uint32]int64
}

func (c *nodeChecker) check(r ref, height int, around fences) {
	t, s, live, lo, hi := c.t, c.s, c.live, around.lo, around.hi
	inside := func(k []byte, separator bool) {
		if lo != 0 {
			if c := bytes.Compare(s.key(lo).bytes(), k); c > 0 || c == 0 && separator {
				t.Fatalf("key %q is in a node that starts at %q", k, s.key(lo).bytes())
			}
		}
		if hi != 0 && bytes.Compare(k, s.key(hi).bytes()) >= 0 {
			t.Fatalf("key %q is in a node that ends at %q", k, s.key(hi).bytes())
		}
	}
	if height == 0 {
		l := s.tree.leaf(r)
		live[r.slot()] += leafSize
		for i := range permCount(l.perm) {
			at := permAt(l.perm, i)
			k := s.tree.keyAt(l, at)
			inside(k, false)
			if l.fragments[at] != fragment(k, int(l.head&nodePrefix)) {
				t.Fatalf("key %q has a wrong fragment", k)
			}
		}
		if l.head&nodeLive == 0 {
			t.Fatal("a leaf of the tree is in the free list")
		}
		return
	}
	n := s.tree.inner(r)
	live[r.slot()] += innerSize
	if n.head&nodeLive == 0 || n.count() == 0 || int(n.head>>levelShift&15) != height {
		t.Fatalf("an inner node at height %d has an invalid head %x", height, n.head)
	}
	for i := range n.count() {
		from, to := lo, hi
		if i > 0 {
			from = n.sep(i - 1)
			inside(s.key(from).bytes(), true)
			live[from.slot()] += s.key(from).size()
		}
		if i < n.count()-1 {
			to = n.sep(i)
		}
		c.check(n.child(i), height-1, fences{from, to})
		if live := countBelow(s, n.child(i), height-1); live != n.live[i] {
			t.Fatalf("a node at height %d counts %d live keys below child %d, want %d", height, n.live[i], i, live)
		}
	}
}
