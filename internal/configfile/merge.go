package configfile

import (
	"cmp"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"
)

// Layer is a directory or a document. Name is for messages.
type Layer struct {
	Name    string
	Entries []Entry
	// Directory is true if the keys are names of files.
	Directory bool
}

// layerEntry is an entry with the number of its layer.
type layerEntry struct {
	Entry
	layer int
}

// layerEntries is sorted by layer.
type layerEntries []*layerEntry

// after returns the last entry if its layer follows that of e, and otherwise nil.
func (l layerEntries) after(e *layerEntry) *layerEntry {
	if len(l) > 0 && l[len(l)-1].layer > e.layer {
		return l[len(l)-1]
	}
	return nil
}

// beside returns the number of entries in the layer of e.
func (l layerEntries) beside(e *layerEntry) int {
	compare := func(other *layerEntry, layer int) int { return other.layer - layer }
	from, _ := slices.BinarySearchFunc(l, e.layer, compare)
	to, _ := slices.BinarySearchFunc(l, e.layer+1, compare)
	return to - from
}

// level is a name in all layers. The keys a.b and a/b have the same level.
type level struct {
	below map[string]*level
	// named contains the entries with this name, and values those of them that are not null.
	named, values layerEntries
	// maps and lists contain an entry of each layer that has NAME/…, and NAME[0].
	maps, lists layerEntries
	// merged contains the entries of the result.
	merged layerEntries
}

type merger struct {
	layers     []Layer
	separators string
	root       level
	notes      []string
	replaced   [][2]*layerEntry // the later and the earlier entry
}

// Merge returns the entries of all layers, and notes about the entries that a key with another name has replaced. For
// each name, the last layer wins:
//   - a.b and a/b are the same name, unless all layers are directories. The key has the form of the first layer.
//   - A value replaces a map, and a map replaces a value, unless the earlier layer has both. Null replaces no map.
//   - NAME[0], NAME[1] are one list.
//
// The entries of one layer never replace each other.
func Merge(layers ...Layer) (merged []Entry, notes []string, _ error) {
	if len(layers) == 1 {
		return layers[0].Entries, nil, nil
	}
	m := merger{layers: layers, separators: "/"}
	if slices.ContainsFunc(layers, func(l Layer) bool { return !l.Directory }) {
		m.separators = "/.["
	}
	var all, result layerEntries
	for i, layer := range layers {
		for _, e := range layer.Entries {
			all = append(all, &layerEntry{e, i})
			m.add(all[len(all)-1])
		}
	}
	byKey, latest := map[string]*layerEntry{}, map[*layerEntry]*layerEntry{}
	for _, e := range all {
		l := m.remaining(e)
		if l == nil {
			continue
		}
		earlier := byKey[e.Key]
		if earlier == nil && len(l.merged) > 0 && l.merged[0].layer < e.layer {
			if earlier = l.merged[0]; len(l.merged) > 1 || l.named.beside(e) > 1 {
				return nil, nil, fmt.Errorf("%s cannot replace %s, because an input has this name in several forms",
					m.describe(e), m.describe(earlier))
			}
			m.note(e, "is the new value of", earlier)
		}
		if earlier == nil {
			byKey[e.Key], l.merged, result = e, append(l.merged, e), append(result, e)
		} else {
			latest[earlier] = e
		}
	}
	for _, pair := range m.replaced {
		if byKey[pair[1].Key] == nil {
			m.note(pair[0], "replaces", pair[1])
		}
	}
	for _, e := range result {
		last := cmp.Or(latest[e], e).Entry
		last.Key = e.Key
		merged = append(merged, last)
	}
	return merged, m.notes, nil
}

// levels yields each level of a key with the rest of the key, which starts with its separator.
func (m *merger) levels(key string) iter.Seq2[*level, string] {
	return func(yield func(*level, string) bool) {
		for l, start := &m.root, 0; start <= len(key); {
			end := len(key)
			if i := strings.IndexAny(key[start:], m.separators); i >= 0 {
				end = start + i
			}
			name := key[start:end]
			if start > 0 && key[start-1] == '[' {
				name = key[start-1 : end]
			}
			if l.below == nil {
				l.below = map[string]*level{}
			}
			if l.below[name] == nil {
				l.below[name] = new(level)
			}
			if l, start = l.below[name], end+1; !yield(l, key[end:]) {
				return
			}
		}
	}
}

func (m *merger) add(e *layerEntry) {
	for l, rest := range m.levels(e.Key) {
		switch {
		case rest == "":
			if l.named = append(l.named, e); !e.Null {
				l.values = append(l.values, e)
			}
		case rest[0] == '/' && l.maps.beside(e) == 0:
			l.maps = append(l.maps, e)
		case m.inList(e, rest) && strings.HasPrefix(rest, "[0]") && l.lists.beside(e) == 0:
			l.lists = append(l.lists, e)
		}
	}
}

var listIndex = regexp.MustCompile(`^\[[0-9]+\]`)

func (m *merger) inList(e *layerEntry, rest string) bool {
	return !m.layers[e.layer].Directory && rest[0] == '[' && listIndex.MatchString(rest)
}

// remaining returns the level of e, or nil if e is not in the result because of a map, a list or a value in its place.
func (m *merger) remaining(e *layerEntry) (l *level) {
	var rest string
	for l, rest = range m.levels(e.Key) {
		var later *layerEntry
		switch {
		case rest == "" && l.maps.beside(e) == 0 && l.lists.beside(e) == 0:
			later = cmp.Or(l.maps.after(e), l.lists.after(e))
		case rest == "" || l.values.beside(e) > 0:
		case rest[0] == '/':
			later = l.values.after(e)
		case m.inList(e, rest):
			later = cmp.Or(l.named.after(e), l.lists.after(e))
		}
		if later != nil {
			if !e.Null {
				m.replaced = append(m.replaced, [2]*layerEntry{later, e})
			}
			return nil
		}
	}
	if e.Null && len(l.maps) > 0 && l.maps.beside(e) == 0 && l.values.after(l.maps[len(l.maps)-1]) == nil {
		m.note(e, "has no value, and does not remove", l.maps[len(l.maps)-1])
		return nil
	}
	return l
}

func (m *merger) describe(e *layerEntry) string {
	return fmt.Sprintf("%q (%s, %s)", e.Key, m.layers[e.layer].Name, e.Source)
}

func (m *merger) note(later *layerEntry, effect string, earlier *layerEntry) {
	if later.Key != earlier.Key {
		m.notes = append(m.notes, m.describe(later)+" "+effect+" "+m.describe(earlier))
	}
}
