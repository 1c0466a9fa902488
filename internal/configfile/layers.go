package configfile

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Merge returns the entries of all layers. If several layers contain a key, the last one determines its value.
func Merge(layers ...[]Entry) (merged []Entry) {
	index := map[string]int{}
	for _, layer := range layers {
		for _, e := range layer {
			if i, exists := index[e.Key]; exists {
				merged[i] = e
			} else {
				index[e.Key], merged = len(merged), append(merged, e)
			}
		}
	}
	return merged
}

// Selector selects documents of a file: a number from 1, or NAME=VALUE for those that contain this value.
// The levels of NAME are separated by dots or slashes.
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
	name, value, _ := strings.Cut(string(s), "=")
	dotted := func(name string) string { return strings.ReplaceAll(name, "/", ".") }
	matches := func(e Entry) bool { return string(e.Value) == value && dotted(e.Key) == dotted(name) }
	for i, d := range documents {
		if number == i+1 || number == 0 && slices.ContainsFunc(d.Entries, matches) {
			selected = append(selected, d)
		}
	}
	return selected
}
