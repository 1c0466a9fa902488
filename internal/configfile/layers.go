package configfile

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Layer is a directory or a document. Name is for warnings.
type Layer struct {
	Name    string
	Entries []Entry
}

// mergedEntry is an entry with the numbers of the first and the last layer that contain its key.
type mergedEntry struct {
	Entry
	first, last int
}

// apart reports whether two keys are together only because of the merge.
func (e *mergedEntry) apart(other *mergedEntry) bool {
	return e.first != other.first && e.last != other.last
}

// Merge returns the entries of all layers. If several layers contain a key, the last one determines its value. A name
// without a value is no key if another layer has a map there. The warnings describe keys that remain side by side,
// although the author probably expects one to replace the other.
func Merge(layers ...Layer) (merged []Entry, warnings []string) {
	all, index := []*mergedEntry{}, map[string]*mergedEntry{}
	for i, layer := range layers {
		for _, e := range layer.Entries {
			if index[e.Key] == nil {
				index[e.Key] = &mergedEntry{first: i}
				all = append(all, index[e.Key])
			}
			index[e.Key].Entry, index[e.Key].last = e, i
		}
	}
	sorted := slices.SortedFunc(slices.Values(all), func(a, b *mergedEntry) int { return strings.Compare(a.Key, b.Key) })
	warn := func(a, b *mergedEntry, advice string) {
		if a.last > b.last {
			a, b = b, a
		}
		warnings = append(warnings, fmt.Sprintf("%q (%s, %s) does not replace %q (%s, %s): %s",
			b.Key, layers[b.last].Name, b.Source, a.Key, layers[a.last].Name, a.Source, advice))
	}
	spellings := map[string]*mergedEntry{}
	for _, e := range all {
		below := keysBelow(sorted, e.Key)
		if i := slices.IndexFunc(below, e.apart); i >= 0 && e.Null {
			if e.last > below[i].last {
				warn(e, below[i], "a later input cannot remove keys")
			}
			continue
		} else if i >= 0 {
			warn(e, below[i], "one input has a value where the other has a map, so both keys are written")
		}
		if other := spellings[dotted(e.Key)]; other != nil && e.apart(other) {
			warn(e, other, "names are not split at dots, so both keys are written; use the same form in both inputs")
		}
		spellings[dotted(e.Key)], merged = e, append(merged, e.Entry)
	}
	return merged, warnings
}

// keysBelow returns the entries whose keys start with key and a slash.
func keysBelow(sorted []*mergedEntry, key string) []*mergedEntry {
	compare := func(e *mergedEntry, key string) int { return strings.Compare(e.Key, key) }
	from, _ := slices.BinarySearchFunc(sorted, key+"/", compare)
	to, _ := slices.BinarySearchFunc(sorted, key+string('/'+1), compare)
	return sorted[from:to]
}

func dotted(name string) string { return strings.ReplaceAll(name, "/", ".") }

// Selector selects documents of a file: a number from 1, or NAME=VALUE for those that contain this value, alone or in
// a list. The levels of NAME are separated by dots or slashes.
type Selector string

// Check returns an error if the selector has neither form.
func (s Selector) Check() error {
	if n, err := strconv.Atoi(string(s)); err == nil && n > 0 || strings.Index(string(s), "=") > 0 {
		return nil
	}
	return fmt.Errorf("%q is neither a number from 1 nor NAME=VALUE", s)
}

// Select returns the selected documents, in the order of the file.
func (s Selector) Select(documents []Document) (selected []Document) {
	number, _ := strconv.Atoi(string(s)) // 0 for NAME=VALUE
	for i, d := range documents {
		if number == i+1 || s.Matches(d) {
			selected = append(selected, d)
		}
	}
	return selected
}

// Matches reports whether the selector has the form NAME=VALUE, and d contains the value.
func (s Selector) Matches(d Document) bool {
	_, want, _ := strings.Cut(string(s), "=")
	return slices.ContainsFunc(s.Named(d), func(e Entry) bool {
		return string(e.Value) == want || slices.Contains(elements(e.Value), want)
	})
}

// Named returns the entries of d that have the NAME of the selector. Spring also writes a list as NAME[0], NAME[1].
func (s Selector) Named(d Document) (named []Entry) {
	name, _, found := strings.Cut(string(s), "=")
	for _, e := range d.Entries {
		rest, ok := strings.CutPrefix(dotted(e.Key), dotted(name))
		if found && ok && (rest == "" || rest[0] == '[' && strings.TrimLeft(rest[1:], "0123456789") == "]") {
			named = append(named, e)
		}
	}
	return named
}

// elements returns the texts in a JSON list, or the parts of a text between its commas.
func elements(value []byte) (list []string) {
	if json.Unmarshal(value, &list) == nil {
		return list
	}
	list = strings.Split(string(value), ",")
	for i := range list {
		list[i] = strings.TrimSpace(list[i])
	}
	return list
}
