package configfile

import (
	"cmp"
	"fmt"
	"slices"
)

// Layer is one input of [Merge]: a directory, or a document of a file. Name identifies it in
// messages.
type Layer struct {
	Name    string
	Entries []Entry
	// Directory is true if the keys are names of files.
	Directory bool
}

// level is a node in the tree of key names that [Merge] builds from all its inputs. The keys a.b,
// a[b] and a/b lead to the same node.
type level struct {
	below map[string]*level
	// latest has one element for each role that this node's name can have, such as value or map.
	// The element comes from the last input file that used the name in that role, and is the first
	// matching entry of that file.
	latest [roles]*layerEntry
	// replaceable lists the configuration entries that a later input file can override. For
	// example, the entries in replaceable[asMap] are dropped if a later file defines this node as a
	// map.
	replaceable [roles][]*layerEntry
	// keys contains the merged entries whose path ends at this tree node. There can be several if
	// one input spells the same name in different ways.
	keys []*layerEntry
}

// layerOf returns the number of the last input file that has used this name in the given role, such
// as map or list. It returns 0 if none has.
func (l *level) layerOf(r role) int {
	if l.latest[r] == nil {
		return 0
	}
	return l.latest[r].layer
}

// step is a level in the path of a key.
type step struct {
	*level
	role role
}

// replacedBy returns the ways in which a later file can override this name: with a value, null, a
// list or a map. For example, the map db/port=2 overrides the value db=1.
func (s step) replacedBy(layer int) []role {
	// has reports whether this input file uses the name in the role r, such as value or map. A file
	// can use several roles, as in db=1 and db/port=2. A later file can then override one of them
	// and keep the other.
	has := func(r role) bool { return s.layerOf(r) == layer }
	switch {
	case s.role <= asNull && !has(asMap) && !has(asList):
		return []role{asMap, asList}
	case s.role == asNull && !has(asMap):
		return []role{asMap}
	case s.role <= asNull, s.role == asPrefix, has(asValue):
		return nil
	case s.role == asMap && has(asList):
		return []role{asValue}
	case s.role == asMap:
		return []role{asValue, asList}
	case has(asList) && !has(asMap):
		return []role{asValue, asNull, asList, asMap}
	}
	return []role{asValue, asNull, asList}
}

type layerEntry struct {
	Entry
	layer       int // from 1
	input       string
	value       *Entry      // the last entry that has set this key
	replacement *layerEntry // the map, list or value that has taken its place
}

func (e *layerEntry) String() string { return fmt.Sprintf("%q (%s, %s)", e.Key, e.input, e.Source) }

func (e *layerEntry) gone() bool { return e == nil || e.replacement != nil }

type merger struct {
	separators string
	root       level
	result     []*layerEntry
	byKey      map[string]*layerEntry
	notes      []string
}

// Merge returns the entries of all layers, and notes about the entries that a key with another name
// has replaced. For each name, the last layer wins:
//   - a.b, a[b] and a/b are the same name, unless all layers are directories. The key has the form
//     of the first layer.
//   - A value replaces a map, and a map replaces a value, unless the earlier layer has both. Null
//     replaces no map.
//   - A name that starts with a slash is one name, so /api/v1 does not replace /api.
//   - NAME[0], NAME[1] are one list. A layer that sets only a later element of it is an error.
//
// The entries of one layer never replace each other.
func Merge(layers ...Layer) (merged []Entry, notes []string, _ error) {
	if len(layers) == 1 {
		return layers[0].Entries, nil, nil
	}
	m := merger{separators: "/", byKey: map[string]*layerEntry{}}
	if slices.ContainsFunc(layers, func(l Layer) bool { return !l.Directory }) {
		m.separators = "/.["
	}
	for i, layer := range layers {
		if err := m.merge(layer, i+1); err != nil {
			return nil, nil, err
		}
	}
	for _, e := range m.result {
		if !e.gone() {
			entry := *e.value
			entry.Key, entry.Path, entry.outline = e.Key, e.Path, ""
			merged = append(merged, entry)
		} else if !e.value.Null && m.byKey[e.Key].gone() {
			m.note(e.replacement, "replaces", e)
		}
	}
	return merged, m.notes, nil
}

// merge adds one input to the merged configuration. It first removes the earlier entries that this
// input replaces, and then adds the values of the input.
func (m *merger) merge(layer Layer, number int) error {
	entries := make([]layerEntry, len(layer.Entries))
	forms := map[*level]int{} // the number of keys of this layer with one name
	for i := range entries {
		e := &entries[i]
		e.Entry, e.layer, e.input, e.value = layer.Entries[i], number, layer.Name, &layer.Entries[i]
		path := m.path(e, layer.Directory)
		for _, s := range path {
			if s.layerOf(s.role) == number {
				continue
			}
			for _, earlier := range s.replaceable[s.role] {
				earlier.replacement = cmp.Or(earlier.replacement, e)
			}
			s.latest[s.role], s.replaceable[s.role] = e, nil
		}
		forms[path[len(path)-1].level]++
	}
	for l := range forms { // the order has no effect
		l.keys = slices.DeleteFunc(l.keys, (*layerEntry).gone)
	}
	for i := range entries {
		if err := m.set(&entries[i], m.path(&entries[i], layer.Directory), forms); err != nil {
			return err
		}
	}
	return nil
}

// set adds the entry e to the merged configuration. If its key already exists, the value is
// replaced.
func (m *merger) set(e *layerEntry, path []step, forms map[*level]int) error {
	for _, s := range path {
		if last := max(s.layerOf(asList), s.layerOf(asValue)); s.role == asElement && 0 < last && last < e.layer {
			return fmt.Errorf("%s changes one element of %s, but a list is one value; write all elements, from [0]",
				e, cmp.Or(s.latest[asList], s.latest[asValue]))
		}
	}
	l := path[len(path)-1].level
	switch lastMap := l.layerOf(asMap); {
	case e.Null && 0 < lastMap && lastMap < e.layer && l.layerOf(asValue) <= lastMap:
		m.note(e, "has no value, and does not remove", l.latest[asMap])
	case !m.byKey[e.Key].gone():
		m.byKey[e.Key].value = e.value
	case len(l.keys) == 0 || l.keys[0].layer == e.layer:
		m.byKey[e.Key], l.keys, m.result = e, append(l.keys, e), append(m.result, e)
		for _, s := range path {
			for _, r := range s.replacedBy(e.layer) {
				s.replaceable[r] = append(s.replaceable[r], e)
			}
		}
	case len(l.keys) > 1 || forms[l] > 1:
		return fmt.Errorf("%s cannot replace %s, because an input has this name in several forms; use only one", e, l.keys[0])
	default:
		l.keys[0].value = e.value
		m.note(e, "is the new value of", l.keys[0])
	}
	return nil
}

func (m *merger) note(later *layerEntry, effect string, earlier *layerEntry) {
	if later.Key != earlier.Key {
		m.notes = append(m.notes, fmt.Sprintf("%s %s %s", later, effect, earlier))
	}
}

// path returns one tree node for each part of the entry's key, such as "db" and "port". It creates
// missing nodes.
func (m *merger) path(e *layerEntry, isFile bool) (path []step) {
	l := &m.root
	for name, r := range splitName(cmp.Or(e.outline, e.Key), m.separators) {
		if l.below == nil {
			l.below = map[string]*level{}
		}
		if l.below[name] == nil {
			l.below[name] = new(level)
		}
		if r == asValue && e.Null {
			r = asNull
		} else if isFile && (r == asList || r == asElement) {
			// In a file name such as "a[0]", the brackets are not a list index. Treat "a" as a
			// plain prefix of the name.
			r = asPrefix
		}
		l = l.below[name]
		path = append(path, step{l, r})
	}
	return path
}
