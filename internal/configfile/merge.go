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
	// latest is the last entry that gives this one a new value, or nil.
	latest *layerEntry
	// replacedBy is the first map, list or value of a later layer that takes the place of this entry, or nil.
	replacedBy *layerEntry
}

// replaceBy updates e.replacedBy with the candidates of later layers.
func (e *layerEntry) replaceBy(candidates ...layerEntries) {
	for _, entries := range candidates {
		if later := entries.after(e); later != nil && (e.replacedBy == nil || later.layer < e.replacedBy.layer) {
			e.replacedBy = later
		}
	}
}

// layerEntries is sorted by layer.
type layerEntries []*layerEntry

// before returns the number of entries in the layers before this one.
func (l layerEntries) before(layer int) int {
	n, _ := slices.BinarySearchFunc(l, layer, func(e *layerEntry, layer int) int { return e.layer - layer })
	return n
}

// after returns the first entry whose layer follows that of e, or nil.
func (l layerEntries) after(e *layerEntry) *layerEntry {
	if i := l.before(e.layer + 1); i < len(l) {
		return l[i]
	}
	return nil
}

// beside returns the number of entries in the layer of e.
func (l layerEntries) beside(e *layerEntry) int {
	return l.before(e.layer+1) - l.before(e.layer)
}

// level is a name in all layers. The keys a.b, a[b] and a/b have the same level.
type level struct {
	below map[string]*level
	// named contains the entries with this name, and values those of them that are not null.
	named, values layerEntries
	// maps and lists contain an entry of each layer that has NAME/…, and NAME[0].
	maps, lists layerEntries
	// merged contains the entries of the result of the layers up to layer.
	merged layerEntries
	layer  int
}

type merger struct {
	layers     []Layer
	separators string
	root       level
	notes      []string
}

// Merge returns the entries of all layers, and notes about the entries that a key with another name has replaced. For
// each name, the last layer wins:
//   - a.b, a[b] and a/b are the same name, unless all layers are directories. The key has the form of the first layer.
//   - A value replaces a map, and a map replaces a value, unless the earlier layer has both. Null replaces no map.
//   - A name that starts with a slash is one name, so /api/v1 does not replace /api.
//   - NAME[0], NAME[1] are one list. A layer that sets only a later element of it is an error.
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
			all = append(all, &layerEntry{Entry: e, layer: i})
			m.add(all[len(all)-1])
		}
	}
	byKey := map[string]*layerEntry{}
	for _, e := range all {
		l, err := m.locate(e)
		if err != nil {
			return nil, nil, err
		} else if l == nil {
			continue
		}
		l.forgetReplaced(e.layer, byKey)
		earlier := byKey[e.Key]
		if earlier == nil && len(l.merged) > 0 && l.merged[0].layer < e.layer {
			if earlier = l.merged[0]; len(l.merged) > 1 || l.named.beside(e) > 1 {
				return nil, nil, fmt.Errorf("%s cannot replace %s, because an input has this name in several forms; use only one",
					m.describe(e), m.describe(earlier))
			}
			m.note(e, "is the new value of", earlier)
		}
		if earlier == nil {
			byKey[e.Key], l.merged, result = e, append(l.merged, e), append(result, e)
		} else {
			earlier.latest = e
		}
	}
	for _, e := range result {
		last := cmp.Or(e.latest, e).Entry
		last.Key = e.Key
		if e.replacedBy == nil {
			merged = append(merged, last)
		} else if current := byKey[e.Key]; !last.Null && (current == nil || current.replacedBy != nil) {
			m.note(e.replacedBy, "replaces", e)
		}
	}
	return merged, m.notes, nil
}

// forgetReplaced removes the entries that the layers up to this one have replaced, so that their name can start anew.
func (l *level) forgetReplaced(layer int, byKey map[string]*layerEntry) {
	if l.layer == layer {
		return
	}
	l.layer = layer
	l.merged = slices.DeleteFunc(l.merged, func(e *layerEntry) bool {
		replaced := e.replacedBy != nil && e.replacedBy.layer <= layer
		if replaced {
			delete(byKey, e.Key)
		}
		return replaced
	})
}

// levels yields each level of a key with the rest of the key, which starts with its separator.
func (m *merger) levels(key string) iter.Seq2[*level, string] {
	return func(yield func(*level, string) bool) {
		lastBracket := -1
		if strings.Contains(m.separators, "[") {
			lastBracket = strings.LastIndexByte(key, ']')
		}
		for l, start, inBrackets := &m.root, 0, false; start <= len(key); {
			if start > 0 && start < lastBracket && key[start] == '[' { // a/[b] is a[b]
				start++
			}
			end := len(key)
			if i := strings.IndexAny(key[start:], m.separators); i >= 0 {
				end = start + i
			}
			name, rest := key[start:end], key[end:]
			if inBrackets || start > 0 && start <= lastBracket && key[start-1] == '[' {
				name, inBrackets = strings.TrimSuffix(name, "]"), !strings.Contains(name, "]")
			}
			if inBrackets { // a[b/c] makes a[b] no map
				rest = "."
			}
			if l.below == nil {
				l.below = map[string]*level{}
			}
			if l.below[name] == nil {
				l.below[name] = new(level)
			}
			if l, start = l.below[name], end+1; !yield(l, rest) {
				return
			}
		}
	}
}

func (m *merger) add(e *layerEntry) {
	for l, rest := range m.levels(cmp.Or(e.outline, e.Key)) {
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

// locate sets e.replacedBy, and returns the level of e. It returns nil if e is null and a map remains in its place.
func (m *merger) locate(e *layerEntry) (l *level, _ error) {
	var rest string
	for l, rest = range m.levels(cmp.Or(e.outline, e.Key)) {
		switch {
		case rest == "" && l.maps.beside(e) == 0 && l.lists.beside(e) == 0:
			e.replaceBy(l.maps, l.lists)
		case rest == "" || l.values.beside(e) > 0:
		case rest[0] == '/':
			e.replaceBy(l.values)
			if l.lists.beside(e) == 0 {
				e.replaceBy(l.lists)
			}
		case !m.inList(e, rest):
		case l.lists.beside(e) > 0:
			e.replaceBy(l.named, l.lists)
			if l.maps.beside(e) == 0 {
				e.replaceBy(l.maps)
			}
		default: // a map with numbers as names, or a part of a list
			for _, earlier := range []layerEntries{l.lists, l.values} {
				if n := earlier.before(e.layer); n > 0 {
					return nil, fmt.Errorf("%s changes one element of %s, but a list is one value; write all elements, from [0]",
						m.describe(e), m.describe(earlier[n-1]))
				}
			}
			e.replaceBy(l.named, l.lists)
		}
	}
	if e.Null && len(l.maps) > 0 && l.maps.beside(e) == 0 && l.values.after(l.maps[len(l.maps)-1]) == nil {
		if e.replacedBy == nil {
			m.note(e, "has no value, and does not remove", l.maps[len(l.maps)-1])
		}
		return nil, nil
	}
	return l, nil
}

func (m *merger) describe(e *layerEntry) string {
	return fmt.Sprintf("%q (%s, %s)", e.Key, m.layers[e.layer].Name, e.Source)
}

func (m *merger) note(later *layerEntry, effect string, earlier *layerEntry) {
	if later.Key != earlier.Key {
		m.notes = append(m.notes, m.describe(later)+" "+effect+" "+m.describe(earlier))
	}
}
