package keyschema

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
)

// The type of a key can depend on the value of another key in the same map, such as "kind". Such a
// key is called a selector. The functions in this file use selectors only to choose the types of
// keys for a strict schema. The whole document is checked afterwards.

// selectorsOf finds the keys whose value chooses between alternatives in the schema, such as
// "db/kind" = "postgres". It groups them by their parent, here "db/".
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
		// Skip a value that can be read as more than one type. For example, "1" could be a string
		// or a number.
		if readings := slices.Collect(c.readings(string(d.Keys[key].Value))); len(readings) == 1 {
			selectors[dir] = cmp.Or(selectors[dir], &value{kind: someKeys, selects: true})
			selectors[dir].add(name, readings[0])
		}
	}
	return selectors
}

// selector returns the properties of t.v, the object being validated, that choose between
// alternatives in the JSON Schema. For example, the property "kind" can decide which alternative of
// "oneOf" applies. The result is nil if there are no such properties.
func (t *visit) selector() *value {
	if len(t.selectors) == 0 || t.v.kind != someKeys || t.v.selects {
		return nil
	}
	return t.selectors[strings.Join(append(t.v.path(), ""), "/")]
}

// selected narrows the alternatives of a keyword such as "oneOf". For example, if the checked map
// has kind=a, it drops an alternative that requires kind=b; see [checker.selectorsOf]. If none
// would remain, it returns them all.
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
