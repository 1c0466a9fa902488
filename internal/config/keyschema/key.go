package keyschema

import (
	"cmp"
	"slices"
	"strings"
)

// probe validates the single value v at the given path, and treats the rest of the configuration as unknown. It returns nil if a
// configuration with this value can match the schema.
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
		// Report the result of the value check instead of f, the error in the key's name. The exception is a value error "expected a
		// map". A typo in the name can cause that error, so f is more helpful.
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
			// The top-level value must be a map. Many schemas describe a map but omit "type": "object", so enforce that type here.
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

// locate converts a key to a JSON path that the schema allows, or to nil. The key db/port can mean ["db", "port"] or ["db/port"]. The
// second result explains the first rejected candidate, even if a later one is allowed.
//
// The key's value does not affect the choice. Otherwise, an invalid port could pass as an unrelated property "db/port".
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

// locateBelow extends the property path parent with the remaining parts of a key. It tries several splits, because "a/b" can be one
// property name or two.
//
// The last result tells the caller to try no further splits, for example because the schema declares one of the names. Further splits
// could hide a typo by accepting it as part of a longer name.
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

// nameChoice is one way to split the next property name off a key. A name may contain slashes, so the key "a/b/c" can start with the
// property "a" or "a/b". For the choice "a", path is [a] and rest is [b c].
type nameChoice struct {
	path, rest []string
	failure    *failure
	// isMap is true if the schema expects a map at this path. If the path is "a", the key "a/b" then means the property "b" of this
	// map, unless the schema declares a property named "a/b". Trying such a name without a declaration could hide an error inside the
	// map.
	isMap bool
}

// nextNames lists the candidates for the next property name in a key. Names can contain slashes, so if the rest of the key is "a/b",
// the candidates are "a" and "a/b". It returns the candidates that the schema declares, longest first. If there are none, it returns
// all candidates, shortest first.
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

// mayContain reports whether the map v may have a property with this name. A property can exist although no store key for it is known,
// in two cases. Either v is only partly known, or the property is an empty map, for which no keys are stored.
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
