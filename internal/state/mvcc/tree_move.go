package mvcc

import "sync/atomic"

func (t *tree) moveKey(key []byte, from, to ref) {
	var p path
	t.descend(key, 0, &p)
	l := t.leaf(p.leaf)
	if i, found := t.search(l, l.perm, key); found {
		if at := permAt(l.perm, i); ref(l.refs[at]) == from {
			atomic.StoreUint64(&l.refs[at], uint64(to))
			return
		}
	}
	panic("mvcc: cannot move a key that is not in the tree")
}

// moveSeparator is called after a separator key of the B-tree was moved in memory. It updates the
// one inner node that points to this key.
func (t *tree) moveSeparator(key []byte, from, to ref) {
	r, height := t.rootAndHeight()
	for range height {
		n := t.inner(r)
		i := t.childIndex(n, key)
		if i > 0 && n.sep(i-1) == from {
			atomic.StoreUint64(&n.seps[i-1], uint64(to))
			return
		}
		r = n.child(i)
	}
	panic("mvcc: cannot move a separator that is not in the tree")
}

// moveLeaf replaces a leaf by a copy. It returns false if the leaf has no keys, because the search
// for the leaf's parent needs a key.
func (t *tree) moveLeaf(r ref) bool {
	l := t.leaf(r)
	if permCount(l.perm) == 0 {
		return false
	}
	var p path
	t.descend(t.keyAt(l, permAt(l.perm, 0)), r, &p)
	if p.leaf != r {
		return true // already removed from the tree
	}
	to := t.leaves.alloc()
	*t.leaf(to) = *l
	t.replace(&p, p.depth, nodeChange{n: 1, nodes: [2]ref{to}})
	t.store.retire(retired{kind: retiredLeaf, ref: r})
	return true
}

// moveInner moves an inner node of the tree to newly allocated memory. It returns false if it
// cannot.
func (t *tree) moveInner(r ref) bool {
	n := t.inner(r)
	// A node with a single child cannot be moved. Finding a node's parent requires one of the
	// node's separator keys, and this node has none.
	if n.count() < 2 {
		return false
	}
	var p path
	t.descend(t.store.key(n.sep(0)).bytes(), r, &p)
	if p.leaf != r {
		return true // already removed from the tree
	}
	to := t.inners.alloc()
	*t.inner(to) = *n
	t.replace(&p, p.depth, nodeChange{n: 1, nodes: [2]ref{to}})
	t.store.retire(retired{kind: retiredInner, ref: r})
	return true
}
