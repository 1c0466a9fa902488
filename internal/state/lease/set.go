package lease

import (
	"encoding/binary"
	"iter"
	"slices"

	"github.com/tidwall/btree"
)

// pageBytes is the size above which a page of a [set] is split in two. A page of this size holds
// about 50 entries, which are searched linearly.
const pageBytes = 2 << 10

// set is an ordered set of byte strings. It is a tree of pages, and each page packs many strings
// into one array. A string therefore needs about a tenth of the memory that it would need as a
// separate heap object. Copying a set takes O(1) time, because a page is copied only when it is
// modified later.
type set struct {
	// pages holds the strings of the set, divided into sorted pages. The B-tree key of a page is
	// less than or equal to all strings in that page. The first page has the key "".
	pages *btree.Map[string, *page]
	// epoch is the number of times that the set was copied. It implements copy-on-write: a page
	// from an earlier epoch may be shared with a copy, and must not be modified.
	epoch uint64
	count int
}

// page stores a part of the strings in a [set], in sorted order. Each string is preceded by its
// length as a varint.
type page struct {
	epoch uint64
	data  []byte
}

func newSet() *set { return &set{pages: new(btree.Map[string, *page])} }

// copy returns an immutable copy of the set, which any goroutine may read.
func (s *set) copy() *set {
	frozen := &set{pages: s.pages.Copy(), epoch: s.epoch, count: s.count}
	s.epoch++
	return frozen
}

// findPage returns the page that contains entry e, or to which e would be added, and the key
// of this page in s.pages. It returns nil if the set is empty.
func (s *set) findPage(e string) (bound string, p *page) {
	s.pages.Descend(e, func(k string, v *page) bool {
		bound = k
		p = v
		return false
	})
	return bound, p
}

// find returns the offset and the encoded size of entry e in data. If e is missing, it returns
// the offset at which e would be inserted.
func find(data []byte, e string) (at, size int, found bool) {
	for at < len(data) {
		n, w := entrySize(data[at:])
		if here := data[at+w : at+w+n]; string(here) >= e {
			return at, w + n, string(here) == e
		}
		at += w + n
	}
	return at, 0, false
}

// entrySize returns the length n of the first entry in data, and the size w of
// the varint before it.
func entrySize(data []byte) (n, w int) {
	if data[0] < 0x80 {
		return int(data[0]), 1
	}
	u, w := binary.Uvarint(data)
	return int(u), w
}

// writablePage returns page p if only this set uses p. Otherwise it replaces p in the set by a
// copy, and returns the copy.
func (s *set) writablePage(bound string, p *page) *page {
	if p.epoch == s.epoch {
		return p
	}
	p = &page{epoch: s.epoch, data: append(make([]byte, 0, len(p.data)+len(p.data)/4), p.data...)}
	s.pages.Set(bound, p)
	return p
}

// insert adds e if the set does not contain it.
func (s *set) insert(e string) {
	bound, p := s.findPage(e)
	if p == nil {
		p = &page{epoch: s.epoch}
		s.pages.Set("", p)
	}
	at, _, found := find(p.data, e)
	if found {
		return
	}
	p = s.writablePage(bound, p)
	var length [binary.MaxVarintLen64]byte
	w := binary.PutUvarint(length[:], uint64(len(e)))
	p.data = slices.Grow(p.data, w+len(e))
	old := len(p.data)
	p.data = p.data[:old+w+len(e)]
	copy(p.data[at+w+len(e):], p.data[at:old])
	copy(p.data[at:], length[:w])
	copy(p.data[at+w:], e)
	s.count++
	if len(p.data) > pageBytes {
		s.split(p)
	}
}

// split moves the second half of the entries to a new page. It does not split a page
// that has a single entry.
func (s *set) split(p *page) {
	at, before := 0, 0
	for at < len(p.data)/2 {
		n, w := entrySize(p.data[at:])
		before = at
		at += w + n
	}
	if at == len(p.data) {
		at = before // the last entry is longer than all others together
	}
	if at == 0 {
		return
	}
	n, w := entrySize(p.data[at:])
	upper := &page{epoch: s.epoch, data: slices.Clone(p.data[at:])}
	p.data = slices.Clone(p.data[:at])
	s.pages.Set(string(upper.data[w:w+n]), upper)
}

func (s *set) remove(e string) bool {
	bound, p := s.findPage(e)
	if p == nil {
		return false
	}
	at, size, found := find(p.data, e)
	if !found {
		return false
	}
	s.count--
	if size == len(p.data) && bound != "" {
		s.pages.Delete(bound)
		return true
	}
	p = s.writablePage(bound, p)
	p.data = slices.Delete(p.data, at, at+size)
	return true
}

// from yields the entries that are equal to or greater than e, in order. The entries are part of
// the set's memory: do not change them, and do not change the set during the iteration.
func (s *set) from(e string) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		start, _ := s.findPage(e)
		s.pages.Ascend(start, func(bound string, p *page) bool {
			at := 0
			if bound == start {
				at, _, _ = find(p.data, e)
			}
			for at < len(p.data) {
				n, w := entrySize(p.data[at:])
				if !yield(p.data[at+w : at+w+n : at+w+n]) {
					return false
				}
				at += w + n
			}
			return true
		})
	}
}
