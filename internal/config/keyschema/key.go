package keyschema

import (
	"cmp"
	"slices"
	"strings"
)

// probe validates the single value v at the given path, and treats the rest of the configuration as
// unknown. It returns nil if a configuration with this value can match the schema.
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

// put checks the put of one key against the schema. It returns the path of the key in the JSON
// document that the schema describes, or nil if the key is not part of this document.
func (c *checker) put(name, text string) ([]string, *Violation) {
	if name == "" && text == "" { // an empty key at the prefix itself is a folder of Consul
		return nil, nil
	}
	path, f := c.locate(name)
	if path != nil {
		// Check the key's value. If the key's name already has an error (f), prefer that error to
		// "expected a map", which can be a side effect of a typo in the name.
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
			// The top-level value must be a map. Many schemas describe a map but omit "type":
			// "object", so enforce that type here.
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

// locate returns the JSON path of a key, such as ["db", "port"] for "db/port", or nil if the schema
// allows none. The second result explains the first path that was rejected, even if a later one
// fits.
//
// The path must not depend on the key's value. An invalid port could otherwise escape validation
// under the path ["db/port"].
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

// locateBelow appends the remaining parts of a key to the JSON path parent. It tries several ways
// to group the parts, because "a/b" can be one property name or two.
//
// The result "confirmed" means that parent is the right start of the path. The caller must then not
// try another parent, which could hide a typo in the key.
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
		// If "a" is a map, the key "a/b" must mean its property "b". Do not go on to try "a/b" as a
		// single name, which would bypass the rules for "b".
		if path != nil || confirmed || !declared && choice.isMap {
			return path, first, true
		}
	}
	return nil, first, declared
}

// nameChoice is one way to read the start of a key as a JSON property name. Names may contain
// slashes, so the key "a/b/c" can start with the property "a" or "a/b". The first choice is
// nameChoice{path: [a], rest: [b c]}.
type nameChoice struct {
	path, rest []string
	failure    *failure
	// isMap is true if the schema expects a map at this path.
	isMap bool
}

// nextNames lists the candidates for the next property name in a key, best first. Names can contain
// slashes, so for "a/b" the candidates are "a" and "a/b".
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
	// Prefer the property names that the schema declares, and ignore all other ways to split the
	// key. The longest name comes first.
	if len(declared) > 0 {
		return declared, true
	}
	if parts[0] == "" && len(others) > 1 { // try the empty name last: "/api" is more likely one name than "api" in a map named ""
		return append(others[1:], others[0]), false
	}
	return others, false
}

// maxEmptyLevels limits the depth of the search for required names in nested empty maps. Without
// it, the search would never end in a recursive schema.
const maxEmptyLevels = 4

func (c *checker) hidesEmptyMaps(v *value) bool { return c.assumeEmptyMaps && v.kind == allKeys }

// mayContain reports whether the map v may have a property with this name.
func (c *checker) mayContain(v *value, name string) bool {
	c.spend(1 + len(name)/bytesPerStep)
	if child := v.byName[name]; child != nil {
		return child.kind != absent
	}
	// The property may exist although no key was found. Its keys may not have been read, or it may
	// be an empty map, which has no keys.
	if !c.hidesEmptyMaps(v) || c.emptyLevels == maxEmptyLevels || c.exhausted() {
		return v.kind == someKeys || c.hidesEmptyMaps(v)
	}
	c.emptyLevels++
	defer func() { c.emptyLevels-- }()
	empty := &value{kind: allKeys}
	return c.probe(append(v.path(), name), empty) == nil && empty.describedAsMap
}
