package mvcc

// treeBuilder builds the tree of an empty store from keys in ascending order: first the leaves,
// then each level above them.
type treeBuilder struct {
	s     *Store
	items []uint64 // keys of the next leaves
	kids  []ref
	live  []uint32 // number of live keys below each element of kids
	seps  []ref
}

func (b *treeBuilder) add(r ref) {
	b.items = append(b.items, uint64(r))
	if len(b.items) > loadLeafItems {
		s := b.s
		sep := separator(s.key(ref(b.items[loadLeafItems-1])).bytes(), s.key(r).bytes())
		sepRef, _ := writeKey(&s.keys, sep, 0, keySeparator)
		b.leaf(loadLeafItems, sepRef)
		b.seps = append(b.seps, sepRef)
	}
}

func (b *treeBuilder) leaf(n int, hi ref) {
	var lo ref
	if len(b.seps) > 0 {
		lo = b.seps[len(b.seps)-1]
	}
	b.kids = append(b.kids, b.s.tree.buildLeaf(b.items[:n], lo, hi))
	b.live = append(b.live, b.s.tree.countLive(b.items[:n], 0))
	b.items = append(b.items[:0], b.items[n:]...)
}

func (b *treeBuilder) finish() {
	if len(b.items) == 0 {
		return
	}
	b.leaf(len(b.items), 0)
	t := &b.s.tree
	height := 0
	for ; len(b.kids) > 1; height++ {
		b.level(height + 1)
	}
	old, _ := t.rootAndHeight()
	t.setRoot(b.kids[0], height)
	t.store.retire(retired{kind: retiredLeaf, ref: old})
}

// level builds one level of the tree: the parents of the nodes in b.kids. The argument is the
// height of this level.
func (b *treeBuilder) level(level int) {
	var kids, seps []ref
	var live []uint32
	fence := func(i int) ref {
		if i < 0 || i >= len(b.seps) {
			return 0
		}
		return b.seps[i]
	}
	for from := 0; from < len(b.kids); {
		to := min(from+loadInnerChildren, len(b.kids))
		if left := len(b.kids) - to; left > 0 && left < minChildren {
			to = from + (len(b.kids)-from+1)/2 // avoid a very small last node
		}
		k := childList{n: to - from, level: uint64(level)}
		copy(k.children[:], b.kids[from:to])
		copy(k.seps[:], b.seps[from:min(to, len(b.seps))])
		copy(k.live[:], b.live[from:to])
		live = append(live, k.countLive(0, k.n))
		kids = append(kids, b.s.tree.buildInner(&k, 0, k.n, fences{lo: fence(from - 1), hi: fence(to - 1)}))
		if to < len(b.kids) {
			seps = append(seps, b.seps[to-1])
		}
		from = to
	}
	b.kids = kids
	b.live = live
	b.seps = seps
}
