package mvcc

import "math/rand/v2"

// intervalTree finds the key ranges that contain a key. It is a treap that is ordered
// by the start and end of the ranges, and each node contains the highest end in its
// subtree. An empty end means that the range is unbounded.
//
// Sources: Cormen et al., Introduction to Algorithms, 3rd ed., 14.3 (interval trees);
// Seidel, Aragon, "Randomized search trees", Algorithmica 16, 1996 (treaps).
type intervalTree struct{ root *intervalNode }

type intervalNode struct {
	key, end    string
	watchers    *Watcher // first watcher of this range
	priority    uint64
	left, right *intervalNode
	unbounded   bool   // this node or one in its subtree has no end
	max         string // the highest end in the subtree
}

func (n *intervalNode) less(key, end string) bool {
	if n.key != key {
		return n.key < key
	}
	return n.end < end
}

func (n *intervalNode) update() {
	n.max = n.end
	n.unbounded = n.end == ""
	for _, c := range [...]*intervalNode{n.left, n.right} {
		if c != nil {
			n.unbounded = n.unbounded || c.unbounded
			n.max = max(n.max, c.max)
		}
	}
}

func (t *intervalTree) insert(key, end string) *intervalNode {
	for n := t.root; n != nil; {
		if n.key == key && n.end == end {
			return n
		}
		if n.less(key, end) {
			n = n.right
		} else {
			n = n.left
		}
	}
	n := &intervalNode{key: key, end: end, priority: rand.Uint64()}
	left, right := split(t.root, key, end)
	n.update()
	t.root = merge(merge(left, n), right)
	return n
}

// remove removes a node.
func (t *intervalTree) remove(node *intervalNode) { t.root = t.root.remove(node) }

func (n *intervalNode) remove(node *intervalNode) *intervalNode {
	switch {
	case n == node:
		return merge(n.left, n.right)
	case n.less(node.key, node.end):
		n.right = n.right.remove(node)
	default:
		n.left = n.left.remove(node)
	}
	n.update()
	return n
}

// split divides a tree into the ranges that sort before (key, end), and all other ranges.
func split(n *intervalNode, key, end string) (left, right *intervalNode) {
	if n == nil {
		return nil, nil
	}
	if n.less(key, end) {
		n.right, right = split(n.right, key, end)
		left = n
	} else {
		left, n.left = split(n.left, key, end)
		right = n
	}
	n.update()
	return left, right
}

func merge(a, b *intervalNode) *intervalNode {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	case a.priority > b.priority:
		a.right = merge(a.right, b)
		a.update()
		return a
	}
	b.left = merge(a, b.left)
	b.update()
	return b
}

func (t *intervalTree) visitContaining(key []byte, yield func(*Watcher)) {
	t.root.visitContaining(key, yield)
}

func (n *intervalNode) visitContaining(key []byte, yield func(*Watcher)) {
	for n != nil {
		if !n.unbounded && n.max <= string(key) { // all ranges in this subtree end before key
			return
		}
		n.left.visitContaining(key, yield)
		if n.key > string(key) {
			return
		}
		if n.end == "" || n.end > string(key) {
			yield(n.watchers)
		}
		n = n.right
	}
}
