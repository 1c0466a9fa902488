package keyschema

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
)

// The type of a key can depend on the value of another key in the same map, such as "kind". Such a key is called a selector.
// The functions in this file use selectors only to choose the types of keys for a strict schema. The whole document is checked
// afterwards.

// selectorsOf returns the selector keys of each map in d, indexed by the key prefix of the map. A selector key, such as "kind", can select
// an alternative of the schema: its value is text, and the schema has "const" or "enum" for its name.
func (c *checker) selectorsOf(d Document) map[string]*value {
	selectors := map[string]*value{}
	if !c.schema.strict {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(d.Keys)) {
		dir, name := path.Split(key)
		if !c.schema.selectors[name] {
			continue
		}
		if readings := slices.Collect(c.readings(string(d.Keys[key].Value))); len(readings) == 1 {
			selectors[dir] = cmp.Or(selectors[dir], &value{kind: someKeys, selects: true})
			selectors[dir].add(name, readings[0])
		}
	}
	return selectors
}

// selector returns those keys of the checked map whose values can select an alternative of the schema, for example a key "kind" under
// "oneOf". It returns nil if there are none.
func (t *visit) selector() *value {
	if len(t.selectors) == 0 || t.v.kind != someKeys || t.v.selects {
		return nil
	}
	return t.selectors[strings.Join(append(t.v.path(), ""), "/")]
}

// selected returns the alternatives of the schema, such as those of "oneOf", that fit the selector keys of the checked map (for example
// "kind"; see [checker.selectorsOf]). If none fits, it returns all alternatives.
func (t *visit) selected(all []*node) []*node {
	known := t.selector()
	if known == nil {
		return all
	}
	if some := slices.DeleteFunc(slices.Clone(all), func(n *node) bool { return len(t.check(n, known, false).failures) > 0 }); len(some) > 0 {
		return some
	}
	return all
}
