package configfile

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

func dotted(name string) string { return strings.ReplaceAll(name, "/", ".") }

// Selector selects documents of a file. It has one of three forms: the number of a document,
// counted from 1; [Base]; or NAME=VALUE, which selects the documents in which NAME has this value,
// alone or in a list. The parts of a nested NAME are separated by dots or slashes.
type Selector string

// Base selects those documents in a configuration file that apply unconditionally; see
// [Document.Conditions].
const Base Selector = "base"

// springConditions contains the property names with which Spring Boot restricts a document to an
// environment.
var springConditions = []Selector{"spring.config.activate.on-profile=", "spring.config.activate.on-cloud-platform=", "spring.profiles="}

// Conditions returns the entries that restrict the document d to certain environments. These are
// Spring Boot properties such as spring.profiles, and the entries that a selector tests. For
// example, the selector env=prod tests the entry "env".
func (d Document) Conditions(selectors []Selector) (conditions []Entry) {
	for _, s := range slices.Concat(selectors, springConditions) {
		conditions = append(conditions, s.Named(d)...)
	}
	return slices.DeleteFunc(conditions, func(e Entry) bool { return e.Null })
}

// Check returns an error unless s has one of the forms that [Selector] describes.
func (s Selector) Check() error {
	if n, err := strconv.Atoi(string(s)); err == nil && n > 0 || s == Base || strings.Index(string(s), "=") > 0 {
		return nil
	}
	return fmt.Errorf("%q is not a number from 1, base or NAME=VALUE", s)
}

// Select returns the documents that match s, in file order. The argument "all" must list every
// selector on the command line, because they determine which documents [Base] matches.
func (s Selector) Select(documents []Document, all ...Selector) (selected []Document) {
	number, _ := strconv.Atoi(string(s)) // 0 for NAME=VALUE
	for i, d := range documents {
		// The selector "base" picks the documents that are not restricted to an environment; see
		// [Document.Conditions].
		if number == i+1 || s.Matches(d) || s == Base && len(d.Conditions(all)) == 0 {
			selected = append(selected, d)
		}
	}
	return selected
}

// Matches reports whether d satisfies a selector of the form NAME=VALUE. The entry NAME in d must
// equal VALUE, or be a list that contains VALUE.
func (s Selector) Matches(d Document) bool {
	_, want, _ := strings.Cut(string(s), "=")
	return slices.ContainsFunc(s.Named(d), func(e Entry) bool {
		return string(e.Value) == want || slices.Contains(elements(e.Value), want)
	})
}

// Named returns the entries of d that the selector s tests. For the selector env=prod, these are
// the entries with the key env. The keys env[0], env[1] and so on also match, because the Spring
// framework writes lists in this form.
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

// elements splits a value such as ["dev","test"] or dev,test into dev and test.
func elements(value []byte) (list []string) {
	var items []json.RawMessage
	if json.Unmarshal(value, &items) == nil {
		for _, item := range items {
			text := string(item)
			_ = json.Unmarshal(item, &text) // a number or boolean remains as written
			list = append(list, text)
		}
		return list
	}
	list = strings.Split(string(value), ",")
	for i := range list {
		list[i] = strings.TrimSpace(list[i])
	}
	return list
}
