package mvcc

import (
	"bytes"
	"sync/atomic"
	"unsafe"
)

// The tree contains the keys in order. It is a B+ tree with one writer and lock-free
// readers. It has no versions of its own: readers skip keys that have no version at
// their revision, so older readers can use a newer tree. A reader must only find every
// key that was in the tree when the reader started. Two rules guarantee this:
//
//   - Inserts into a leaf write the item to an unused position. Then they store a word
//     with the new order of the positions, the permutation. Source: Mao, Kohler, Morris,
//     "Cache craftiness for fast multicore key-value storage", EuroSys 2012 (Masstree).
//   - All other changes write new nodes and make them visible with one atomic store in the
//     parent node. The old nodes are reused when no reader can access them.
//
// An insert therefore never copies the path to the root, with or without open views.
//
// Nodes compare eight bytes of the key, after a prefix that all keys in the node's
// range share. The separators around a node determine its range, so the prefix is also
// valid for future keys. Source: Bayer, Unterauer, "Prefix B-trees", TODS 2(1), 1977.
const (
	leafItems = 15
	fanout    = 32 // a split copies a node, so small nodes cause less garbage
	maxDepth  = 12 // 8·(32/3)^11 keys exceed the number of refs

	leafSize  = int64(unsafe.Sizeof(leaf{}))
	innerSize = (int64(unsafe.Sizeof(inner{})) + 63) &^ 63

	// Bits in the head of a node.
	nodeLive         = 1 << 63
	nodePrefix       = 1<<17 - 1
	countShift       = 32 // inner nodes: number of children, 8 bits
	countMask        = 1<<8 - 1
	levelShift       = 40 // inner nodes: level, 1 is directly above the leaves
	comparePrefixBit = 1 << 20

	// A leaf with fewer than minLeafItems keys is merged with a neighbor if the result has at most
	// maxMergedItems keys. minChildren and maxMergedChildren are the corresponding limits for inner
	// nodes.
	minLeafItems, maxMergedItems   = 5, 12
	minChildren, maxMergedChildren = 10, 26
)

// leaf is a leaf of the tree. It contains up to 15 keys, which are stored unsorted. The field perm
// contains the number of keys and their sorted order.
type leaf struct {
	perm      uint64 // atomic: number of keys (4 bits), then the position of each key in order (4 bits each)
	head      uint64 // nodeLive, prefix length
	fragments [leafItems]uint64
	refs      [leafItems]uint64 // key records, atomic
}

// inner is an inner node of the tree. It contains up to 32 children, and the separator keys that
// divide the key ranges of these children.
type inner struct {
	head      uint64 // nodeLive, level, number of children, comparePrefixBit, prefix length
	fragments [fanout - 1]uint64
	seps      [fanout - 1]uint64 // separator records, atomic
	children  [fanout]uint64     // atomic
	live      [fanout]uint32     // atomic: number of live keys below each child, see count.go
}

type tree struct {
	store      *Store
	root       atomic.Uint64 // root | number of levels above the leaves << 40
	leaves     nodeAllocator
	inners     nodeAllocator
	separators *bumpAllocator
}

func permCount(p uint64) int     { return int(p & 15) }
func permAt(p uint64, i int) int { return int(p >> (4 + 4*i) & 15) }

// permInsert returns the permutation p with the array index "place" inserted at position i. A
// permutation lists the indexes of leaf.refs in key order; see leaf.perm.
func permInsert(p uint64, i, place int) uint64 {
	low := uint64(1)<<(4+4*i) - 1
	return (p&low | p&^low<<4 | uint64(place)<<(4+4*i)) + 1
}

func permIdentity(n int) (p uint64) {
	for i := range n {
		p |= uint64(i) << (4 + 4*i)
	}
	return p | uint64(n)
}

func (t *tree) leaf(r ref) *leaf   { return (*leaf)(t.store.mem.at(r)) }
func (t *tree) inner(r ref) *inner { return (*inner)(t.store.mem.at(r)) }

func (n *inner) count() int  { return int(n.head >> countShift & countMask) }
func (n *inner) prefix() int { return int(n.head & nodePrefix) }
func (n *inner) child(i int) ref {
	return ref(atomic.LoadUint64(&n.children[i]))
}
func (n *inner) sep(i int) ref { return ref(atomic.LoadUint64(&n.seps[i])) }

func (t *tree) init(s *Store, seps *bumpAllocator) {
	t.store = s
	t.separators = seps
	t.leaves = nodeAllocator{store: s, kind: pageLeaves, size: leafSize}
	t.inners = nodeAllocator{store: s, kind: pageInners, size: innerSize}
	r, l := t.newLeaf(0)
	l.perm = 0
	t.setRoot(r, 0)
}

func (t *tree) setRoot(r ref, height int) { t.root.Store(uint64(r) | uint64(height)<<40) }

func (t *tree) rootAndHeight() (ref, int) {
	top := t.root.Load()
	return ref(top & refMask), int(top >> 40)
}

func (t *tree) newLeaf(prefix int) (ref, *leaf) {
	r := t.leaves.alloc()
	l := t.leaf(r)
	l.head = nodeLive | uint64(prefix)
	return r, l
}

func (t *tree) childIndex(n *inner, key []byte) int {
	prefix, seps := n.prefix(), n.count()-1
	if seps == 0 {
		return 0
	}
	if n.head&comparePrefixBit != 0 {
		// The keys that separate this node's children have a common prefix. A search key without
		// this prefix sorts before or after all of them, so it belongs to the first or the last
		// child.
		first := t.store.key(n.sep(0)).bytes()
		switch c := bytes.Compare(key[:min(prefix, len(key))], first[:prefix]); {
		case c < 0:
			return 0
		case c > 0:
			return seps
		}
	}
	frag := fragment(key, prefix)
	lo, hi := 0, seps
	for lo < hi { // find the first separator above key
		mid := int(uint(lo+hi) >> 1)
		f := n.fragments[mid]
		atOrBelowKey := f < frag
		if f == frag { // the fragments do not decide
			atOrBelowKey = bytes.Compare(t.store.key(n.sep(mid)).bytes(), key) <= 0
		}
		if atOrBelowKey {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo
}

// search returns the index of key in the key order of the leaf, or the index at which key
// would be inserted. found reports whether the leaf contains key.
func (t *tree) search(l *leaf, perm uint64, key []byte) (i int, found bool) {
	prefix, n := int(l.head&nodePrefix), permCount(perm)
	frag := fragment(key, prefix)
	lo, hi := 0, n
	if n > 0 { // fast path for keys inserted in ascending order
		at := permAt(perm, n-1)
		f := l.fragments[at]
		lastIsBelowKey := f < frag
		if f == frag {
			lastIsBelowKey = bytes.Compare(t.keyAt(l, at), key) < 0
		}
		if lastIsBelowKey {
			return n, false
		}
	}
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		at := permAt(perm, mid)
		f := l.fragments[at]
		c := -1
		if f == frag {
			c = bytes.Compare(t.keyAt(l, at), key)
			if c == 0 {
				return mid, true
			}
		} else if f > frag {
			c = 1
		}
		if c < 0 {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo, false
}

func (t *tree) keyAt(l *leaf, place int) []byte {
	return t.store.key(ref(atomic.LoadUint64(&l.refs[place]))).bytes()
}

// path lists the tree nodes from the root to a leaf. For each node, it also stores the lower and
// upper bound of the node's key range.
type path struct {
	nodes   [maxDepth]ref
	childAt [maxDepth]int
	lo, hi  [maxDepth + 1]ref // separators around nodes[i]; 0 is the end of the key space
	depth   int
	leaf    ref
}

// descend walks from the root to the leaf for the given key, and records the path in p. To end the
// walk at an inner node instead, pass that node as the second argument.
func (t *tree) descend(key []byte, stop ref, p *path) {
	r, height := t.rootAndHeight()
	p.depth = 0
	p.lo[0] = 0
	p.hi[0] = 0
	for d := 0; d < height && r != stop; d++ {
		n := t.inner(r)
		i := t.childIndex(n, key)
		p.nodes[d] = r
		p.childAt[d] = i
		p.lo[d+1] = p.lo[d]
		p.hi[d+1] = p.hi[d]
		if i > 0 {
			p.lo[d+1] = n.sep(i - 1)
		}
		if i < n.count()-1 {
			p.hi[d+1] = n.sep(i)
		}
		r = n.child(i)
		p.depth = d + 1
	}
	// If the descent has ended at the node "stop", r is that inner node and not a leaf.
	p.leaf = r
}

// sharedPrefix returns the length of the common prefix of the separator keys lo and hi. Every key
// between them has this prefix too.
func (t *tree) sharedPrefix(lo, hi ref) int {
	if lo == 0 || hi == 0 {
		return 0
	}
	return commonPrefixLen(t.store.key(lo).bytes(), t.store.key(hi).bytes())
}

// insert adds a live key that is not in the tree.
func (t *tree) insert(key []byte, r ref) {
	var p path
	t.descend(key, 0, &p)
	l := t.leaf(p.leaf)
	perm := l.perm
	i, _ := t.search(l, perm, key)
	n := permCount(perm)
	if n < leafItems {
		l.fragments[n] = fragment(key, int(l.head&nodePrefix))
		atomic.StoreUint64(&l.refs[n], uint64(r))
		atomic.StoreUint64(&l.perm, permInsert(perm, i, n))
		for d := range p.depth {
			atomic.AddUint32(&t.inner(p.nodes[d]).live[p.childAt[d]], 1)
		}
		return
	}
	var items [leafItems + 1]uint64
	for j := range n {
		items[j+boolToInt(j >= i)] = l.refs[permAt(perm, j)]
	}
	items[i] = uint64(r)
	cut := (leafItems + 1) / 2
	if i == n { // fill leaves completely if keys are inserted in ascending order
		cut = leafItems
		if p.hi[p.depth] != 0 {
			cut = leafItems - 3
		}
	}
	sep := separator(t.store.key(ref(items[cut-1])).bytes(), t.store.key(ref(items[cut])).bytes())
	sepRef, _ := writeKey(t.separators, sep, 0, keySeparator)
	lo, hi := p.lo[p.depth], p.hi[p.depth]
	left := t.buildLeaf(items[:cut], lo, sepRef)
	right := t.buildLeaf(items[cut:], sepRef, hi)
	old := p.leaf
	live := [2]uint32{t.countLive(items[:cut], r), t.countLive(items[cut:], r)}
	t.replace(&p, p.depth, nodeChange{n: 1, nodes: [2]ref{left, right}, sep: sepRef, live: live})
	t.store.retire(retired{kind: retiredLeaf, ref: old})
	t.addLive(key, 1)
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

func (t *tree) buildLeaf(items []uint64, lo, hi ref) ref {
	prefix := t.sharedPrefix(lo, hi)
	r, l := t.newLeaf(prefix)
	for i, k := range items {
		l.refs[i] = k
		l.fragments[i] = fragment(t.store.key(ref(k)).bytes(), prefix)
	}
	l.perm = permIdentity(len(items))
	return r
}

// childList contains the children and separators of an inner node while they are changed. It can
// hold more children than a node.
type childList struct {
	n        int // number of children
	children [2 * fanout]ref
	seps     [2 * fanout]ref
	live     [2 * fanout]uint32
	level    uint64
}

// countLive returns the number of live keys in the subtrees of k.children[from:to].
func (k *childList) countLive(from, to int) (n uint32) {
	for _, live := range k.live[from:to] {
		n += live
	}
	return n
}

func (k *childList) add(n *inner, from, to int) {
	for i := from; i < to; i++ {
		k.children[k.n] = n.child(i)
		k.live[k.n] = n.live[i]
		if i < n.count()-1 {
			k.seps[k.n] = n.sep(i)
		}
		k.n++
	}
	k.level = n.head >> levelShift & 15
}

// nodeChange describes how to replace n adjacent tree nodes by one or two new nodes.
type nodeChange struct {
	n     int
	nodes [2]ref
	// sep is the separator key between the new nodes, if there are two.
	sep ref
	// The field live counts the undeleted keys under each new node. The counts are not needed if a
	// single new node replaces a single old one.
	live [2]uint32
}

// replace applies a [nodeChange] at depth d of the given path. It splits or merges the ancestor
// nodes as needed.
func (t *tree) replace(p *path, d int, c nodeChange) {
	n := c.n
	nodes := c.nodes
	sep := c.sep
	if d == 0 {
		if nodes[1] == 0 {
			_, height := t.rootAndHeight()
			t.setRoot(nodes[0], height)
			return
		}
		_, height := t.rootAndHeight()
		k := childList{n: 2, level: uint64(height) + 1}
		k.children[0] = nodes[0]
		k.children[1] = nodes[1]
		k.seps[0] = sep
		k.live[0] = c.live[0]
		k.live[1] = c.live[1]
		t.setRoot(t.buildInner(&k, 0, 2, fences{lo: 0, hi: 0}), height+1)
		return
	}
	old, at := p.nodes[d-1], p.childAt[d-1]
	o := t.inner(old)
	if n == 1 && nodes[1] == 0 {
		atomic.StoreUint64(&o.children[at], uint64(nodes[0]))
		return
	}
	var k childList
	k.add(o, 0, at)
	k.children[k.n] = nodes[0]
	k.live[k.n] = c.live[0]
	if nodes[1] != 0 {
		k.seps[k.n] = sep
		k.n++
		k.children[k.n] = nodes[1]
		k.live[k.n] = c.live[1]
	}
	if at+n < o.count() {
		k.seps[k.n] = o.sep(at + n - 1)
	}
	k.n++
	k.add(o, at+n, o.count())
	k.level = o.head >> levelShift & 15
	t.replaceInner(p, d-1, &k)
	t.store.retire(retired{kind: retiredInner, ref: old})
}

// replaceInner rebuilds the inner node p.nodes[d] with the children in k. It splits the node if it
// has too many children, and tries to merge it if it has too few.
func (t *tree) replaceInner(p *path, d int, k *childList) {
	lo, hi := p.lo[d], p.hi[d]
	switch {
	case k.n > fanout:
		cut := k.n / 2
		if p.childAt[d] >= fanout-1 && hi == 0 {
			cut = k.n - 2 // fill nodes completely if keys are inserted in ascending order
		}
		sep := k.seps[cut-1]
		left := t.buildInner(k, 0, cut, fences{lo: lo, hi: sep})
		right := t.buildInner(k, cut, k.n, fences{lo: sep, hi: hi})
		t.replace(p, d, nodeChange{
			n:     1,
			nodes: [2]ref{left, right},
			sep:   sep,
			live:  [2]uint32{k.countLive(0, cut), k.countLive(cut, k.n)},
		})
	case d == 0 && k.n == 1:
		_, height := t.rootAndHeight()
		t.setRoot(k.children[0], height-1)
	default:
		tooSmall := d > 0 && k.n < minChildren
		if tooSmall && t.mergeInner(p, d, k) {
			return
		}
		t.replace(p, d, nodeChange{n: 1, nodes: [2]ref{t.buildInner(k, 0, k.n, fences{lo: lo, hi: hi})}})
	}
}

// mergeInner merges the inner node at depth d of the path with a neighbor. Pass the node's updated
// children. It returns false if the merged node would be too large.
func (t *tree) mergeInner(p *path, d int, k *childList) bool {
	parent, at := t.inner(p.nodes[d-1]), p.childAt[d-1]
	if at+1 < parent.count() && t.inner(parent.child(at+1)).count()+k.n <= maxMergedChildren {
		next := parent.child(at + 1)
		k.seps[k.n-1] = parent.sep(at)
		k.add(t.inner(next), 0, t.inner(next).count())
		hi := p.hi[d-1]
		if at+2 < parent.count() {
			hi = parent.sep(at + 1)
		}
		t.replace(p, d, nodeChange{n: 2, nodes: [2]ref{t.buildInner(k, 0, k.n, fences{
			lo: p.lo[d],
			hi: hi,
		})}, live: [2]uint32{k.countLive(0, k.n)}})
		t.store.retire(retired{kind: retiredInner, ref: next})
		return true
	}
	if at > 0 && t.inner(parent.child(at-1)).count()+k.n <= maxMergedChildren {
		before := parent.child(at - 1)
		b := t.inner(before)
		var j childList
		j.add(b, 0, b.count())
		j.seps[j.n-1] = parent.sep(at - 1)
		copy(j.children[j.n:], k.children[:k.n])
		copy(j.seps[j.n:], k.seps[:k.n])
		copy(j.live[j.n:], k.live[:k.n])
		j.n += k.n
		lo := p.lo[d-1]
		if at > 1 {
			lo = parent.sep(at - 2)
		}
		p.childAt[d-1]--
		t.replace(p, d, nodeChange{n: 2, nodes: [2]ref{t.buildInner(&j, 0, j.n, fences{
			lo: lo,
			hi: p.hi[d],
		})}, live: [2]uint32{j.countLive(0, j.n)}})
		t.store.retire(retired{kind: retiredInner, ref: before})
		return true
	}
	return false
}

// fences are the two separator keys that bound the key range of a tree node. 0 means that the range
// has no bound on that side.
type fences struct{ lo, hi ref }

// buildInner creates an inner node with the children k.children[from:to].
func (t *tree) buildInner(k *childList, from, to int, around fences) ref {
	lo, hi := around.lo, around.hi
	r := t.inners.alloc()
	n := t.inner(r)
	count := to - from
	prefix, checked := t.sharedPrefix(lo, hi), uint64(0)
	atEdge := lo == 0 || hi == 0 // the fences then give no prefix, so use that of the node's own separators
	if atEdge && count > 1 {
		prefix = t.sharedPrefix(k.seps[from], k.seps[to-2])
		checked = comparePrefixBit
	}
	for i := range count {
		n.children[i] = uint64(k.children[from+i])
		n.live[i] = k.live[from+i]
		if i < count-1 {
			sep := k.seps[from+i]
			n.seps[i] = uint64(sep)
			n.fragments[i] = fragment(t.store.key(sep).bytes(), prefix)
		}
	}
	n.head = nodeLive | k.level<<levelShift | uint64(count)<<countShift | checked | uint64(prefix)
	return r
}

// remove removes a key, which must be in the tree.
func (t *tree) remove(key []byte) {
	var p path
	t.descend(key, 0, &p)
	l := t.leaf(p.leaf)
	i, found := t.search(l, l.perm, key)
	if !found {
		panic("mvcc: cannot remove a key that is not in the tree")
	}
	var items [2 * leafItems]uint64
	n := copyItems(items[:], l, i)
	lo, hi := p.lo[p.depth], p.hi[p.depth]
	old := p.leaf
	merged := false
	if n < minLeafItems && p.depth > 0 {
		merged = t.mergeLeaf(&p, items[:], n)
	}
	if !merged {
		t.replace(&p, p.depth, nodeChange{n: 1, nodes: [2]ref{t.buildLeaf(items[:n], lo, hi)}})
	}
	t.store.retire(retired{kind: retiredLeaf, ref: old})
}

// copyItems copies the key references of leaf l to dst in key order. It omits the key at the
// position given in the argument skip.
func copyItems(dst []uint64, l *leaf, skip int) (n int) {
	for j := range permCount(l.perm) {
		if j != skip {
			dst[n] = l.refs[permAt(l.perm, j)]
			n++
		}
	}
	return n
}

// mergeLeaf merges p.leaf with a neighbor. Pass the leaf's updated keys in items[:n]. It returns
// false if the merged leaf would be too large.
func (t *tree) mergeLeaf(p *path, items []uint64, n int) bool {
	d := p.depth
	parent, at := t.inner(p.nodes[d-1]), p.childAt[d-1]
	var all [2 * leafItems]uint64
	for _, side := range [...]int{1, -1} {
		other := at + side
		if other < 0 || other >= parent.count() {
			continue
		}
		next := parent.child(other)
		l := t.leaf(next)
		if permCount(l.perm)+n > maxMergedItems {
			continue
		}
		first := min(at, other)
		lo := p.lo[d-1]
		hi := p.hi[d-1]
		gone := parent.sep(first)
		if first > 0 {
			lo = parent.sep(first - 1)
		}
		if first+2 < parent.count() {
			hi = parent.sep(first + 1)
		}
		var m int
		if side > 0 {
			m = copy(all[:], items[:n])
			m += copyItems(all[m:], l, -1)
		} else {
			m = copyItems(all[:], l, -1)
			m += copy(all[m:], items[:n])
		}
		p.childAt[d-1] = first
		live := parent.live[first] + parent.live[first+1]
		t.replace(p, d, nodeChange{n: 2, nodes: [2]ref{t.buildLeaf(all[:m], lo, hi)}, live: [2]uint32{live}})
		t.store.retire(retired{kind: retiredLeaf, ref: next})
		t.store.freeKey(gone)
		return true
	}
	return false
}
