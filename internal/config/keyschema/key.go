package keyschema

import (
	"cmp"
	"slices"
	"strings"
)

// probe checks a configuration against the schema when only one of its values is known: v, at the given path. It returns nil if such a
// configuration can be valid.
func (c *checker) probe(path []string, v *value) *failure {
	for _, name := range slices.Backward(path) {
		c.spend(1 + len(name)/bytesPerStep)
		parent := &value{kind: someKeys}
		parent.add(name, v)
		v = parent
	}
	if r := c.check(c.schema.root, v, false); r.failed() {
		return &r.failures[0]
	}
	return nil
}

// put checks the put of one key against the schema. It returns the path of the key in the JSON document that the schema describes, or nil
// if the key is not part of this document.
func (c *checker) put(name, text string) ([]string, *Violation) {
	if name == "" && text == "" { // an empty key at the prefix itself is a folder of Consul
		return nil, nil
	}
	path, f := c.locate(name)
	if path != nil {
		// The method locate splits a key into property names. If the key has a mistyped name, the resulting path can end where the schema
		// expects a map. In this case, keep the failure f that locate has returned, because f describes the true cause.
		if wrong := c.checkText(path, text); f == nil || wrong == nil || wrong.expected != typeNames["object"] {
			f = wrong
		}
	}
	switch {
	case c.exhausted():
		return path, limitViolation(name)
	case f != nil:
		return path, f.violation(name)
	}
	return path, nil
}

func (c *checker) checkText(path []string, text string) (best *failure) {
	if c.schema.strict && len(path) > 0 {
		_, best = c.read(path, Key{Value: []byte(text)})
		return best
	}
	for v := range c.readings(text) {
		if len(path) == 0 && c.schema.root.types == nil && c.schema.root.describesMap && v.jsonType() != "object" {
			// Many schemas omit "type": "object" at the top level, so assume it.
			best = &failure{v, "type", typeNames["object"], true}
			continue
		}
		f := c.probe(path, v)
		if f == nil {
			return nil
		}
		if best == nil || !f.wrongType(v) {
			best = f
		}
	}
	return best
}

// locate splits a key into a path of property names, each of which can contain slashes. The path is nil if the schema allows no split. The
// second result explains why the schema rejected the first split that was tried. locate ignores the value of the key. Otherwise an invalid
// value for the property port of the map db could be accepted as an additional top-level property "db/port".
func (c *checker) locate(name string) ([]string, *failure) {
	if name == "" {
		return []string{}, nil
	}
	if strings.Count(name, "/") >= maxLevels {
		c.exhaust()
		return nil, nil
	}
	parts := strings.Split(name, "/")
	if !c.schema.slashNames && !slices.Contains(parts, "") && c.probe(parts, &value{kind: unknown}) == nil {
		return parts, nil
	}
	path, first, _ := c.locateBelow(nil, parts)
	return path, first
}

// locateBelow groups parts, the remaining slash-separated parts of a key, into property names below the path parent. confirmed is true if
// it has found a name that the schema declares. The caller then tries no other split, so that a mistake further down is not accepted as a
// part of a longer name.
func (c *checker) locateBelow(parent, parts []string) (_ []string, first *failure, confirmed bool) {
	if len(parts) == 0 {
		return parent, nil, true
	}
	choices, declared := c.nextNames(parent, parts)
	for _, choice := range choices {
		first = cmp.Or(first, choice.failure)
		if choice.failure != nil {
			continue
		}
		path, f, confirmed := c.locateBelow(choice.path, choice.rest)
		first = cmp.Or(first, f)
		if path != nil || confirmed || !declared && choice.isMap {
			return path, first, true
		}
	}
	return nil, first, declared
}

// nameChoice is one way to take the next property name from the slash-separated parts of a key. The field path ends with this name, and
// rest contains the parts that remain.
type nameChoice struct {
	path, rest []string
	failure    *failure
	// isMap is true if the schema describes a map at path. locateBelow then does not try to join further parts of the key into a longer
	// property name, because that would hide a mistake inside this map.
	isMap bool
}

// nextNames returns the candidates for the next name, each of which joins some of the first parts with slashes. If the schema
// declares any candidates, it returns only these, longest first. Otherwise it returns all candidates, shortest first.
func (c *checker) nextNames(parent, parts []string) (_ []nameChoice, areDeclared bool) {
	var declared, others []nameChoice
	for i := 1; i <= len(parts) && !c.exhausted(); i++ {
		v := &value{kind: someKeys}
		if i == len(parts) {
			v.kind = unknown
		}
		path := append(slices.Clip(parent), strings.Join(parts[:i], "/"))
		f := c.probe(path, v)
		if choice := (nameChoice{path, parts[i:], f, v.describedAsMap && parts[0] != ""}); v.declared {
			declared = slices.Insert(declared, 0, choice)
		} else {
			others = append(others, choice)
		}
	}
	if len(declared) > 0 {
		return declared, true
	}
	if parts[0] == "" && len(others) > 1 { // try the empty name last: "/api" is more likely one name than "api" in a map named ""
		return append(others[1:], others[0]), false
	}
	return others, false
}

// maxEmptyLevels limits the depth of the search for required names in nested empty maps. Without it, the search would never end in a
// recursive schema.
const maxEmptyLevels = 4

func (c *checker) hidesEmptyMaps(v *value) bool { return c.assumeEmptyMaps && v.kind == allKeys }

// mayContain reports whether the map v can have a property with this name in the original configuration file, even if no known key shows
// it.
func (c *checker) mayContain(v *value, name string) bool {
	c.spend(1 + len(name)/bytesPerStep)
	if child := v.byName[name]; child != nil {
		return child.kind != absent
	}
	if !c.hidesEmptyMaps(v) || c.emptyLevels == maxEmptyLevels || c.exhausted() {
		return v.kind == someKeys || c.hidesEmptyMaps(v)
	}
	c.emptyLevels++
	defer func() { c.emptyLevels-- }()
	empty := &value{kind: allKeys}
	return c.probe(append(v.path(), name), empty) == nil && empty.describedAsMap
}
