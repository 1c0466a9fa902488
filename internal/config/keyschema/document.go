package keyschema

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// RuleName is the value of [Violation.Rule] if a property name is ambiguous. For example, a
// configuration file has a property named "a/b", but the server would read it as "b" inside "a".
const RuleName = "name"

// Type is the type of a value in its file.
type Type uint8

// The types.
const (
	Other Type = iota // a value without a type, such as that of a stored key
	Text
	List
	Null
	Literal // a number or a boolean
)

// Key is one configuration entry, such as db/port=5432, to be checked against a schema.
type Key struct {
	Name  string
	Value []byte
	Type  Type
	// Expires is true for a stored key with a lease or TTL.
	Expires bool
	// Path is the position of the value in its configuration file, such as ["db", "port"], or nil.
	// It starts at the top level of the file, whereas [Key.Name] starts after the schema's key
	// prefix.
	Path []string
}

// Document is the content of a prefix.
type Document struct {
	Keys      map[string]Key // by name
	EmptyMaps []Key
	// Complete is true if EmptyMaps lists all empty maps of the document. It is false if some keys
	// were read from the store, because the store does not keep empty maps.
	Complete bool
}

// CheckKey is like CheckPut, for a key from a configuration file. The check also uses what that
// file tells about the key: k.Path and k.Type.
func (s *Schema) CheckKey(k Key) *Violation {
	_, _, violation := s.newChecker(maxKeySteps).resolve(k)
	return violation
}

// CheckAll builds one JSON document from all keys, validates it against the schema, and returns the
// sorted violations. Each key is interpreted in only one way: it gets one JSON path and one JSON
// type.
func (s *Schema) CheckAll(d Document) []Violation {
	all := s.newChecker(maxAllSteps + stepsPerKey*(len(d.Keys)+len(d.EmptyMaps)))
	root, _, out := all.assemble(d)
	all.assumeEmptyMaps = !d.Complete
	for _, f := range all.checkDocument(root) {
		name := strings.Join(f.at.key().path(), "/")
		if !all.spend(maxText + len(name)) {
			break
		}
		out = append(out, *f.violation(name))
	}
	if all.exhausted() {
		out = append(out, *limitViolation(""))
	}
	slices.SortFunc(out, func(a, b Violation) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Rule, b.Rule), cmp.Compare(a.Expected, b.Expected))
	})
	return slices.Compact(out)
}

// Types returns Text or Null for each key of d that the schema reads with this type. An empty value
// is null only if it cannot be text.
func (s *Schema) Types(d Document) map[string]Type {
	types := map[string]Type{}
	all := s.newChecker(maxAllSteps + stepsPerKey*len(d.Keys))
	root, values, _ := all.assemble(d)
	all.assumeEmptyMaps = !d.Complete
	all.checkDocument(root)
	probes := s.newChecker(maxAllSteps + stepsPerKey*len(d.Keys))
	for _, name := range slices.Sorted(maps.Keys(values)) {
		v := values[name]
		isEmpty := v.kind == exact && len(d.Keys[name].Value) == 0 // an invalid key has another kind
		switch {
		case v.jsonType() == "string":
			types[name] = Text
		case isEmpty && probes.probe(v.path(), scalar("")) != nil && !probes.exhausted():
			types[name] = Null
		}
	}
	return types
}

// assemble combines the document's keys into one JSON tree. It also returns the value of each key
// in this tree, and the schema violations of the individual keys.
func (c *checker) assemble(d Document) (root *value, values map[string]*value, out []Violation) {
	root, values = &value{kind: allKeys}, map[string]*value{}
	selectors := c.selectorsOf(d)
	for _, name := range slices.Sorted(maps.Keys(d.Keys)) {
		one := c.schema.newChecker(maxKeySteps)
		one.selectors = selectors
		path, v, violation := one.resolve(d.Keys[name])
		if c.schema.strict && violation == nil && root.hasValueAbove(path) {
			violation = &Violation{name, "strict", "no key below a key that has a value"}
		}
		if violation != nil {
			// Report the violation, and mark the key's value as unknown in the JSON document that
			// is being built.
			out, v = append(out, *violation), &value{kind: unknown}
		}
		if path != nil {
			values[name] = root.insert(path, v)
		}
		if !c.spend(maxKeySteps - one.steps) {
			break
		}
	}
	for _, k := range d.EmptyMaps {
		located, _ := c.locate(k.Name)
		root.insertEmptyMap(k.realPath(located))
	}
	root.collectData()
	return root, values, out
}

// resolve checks one key against the schema. It returns the key's JSON path, and either its parsed
// value or the violation. The path is nil if the schema has no place for the key.
func (c *checker) resolve(k Key) ([]string, *value, *Violation) {
	member := c.schema.newChecker(maxSteps)
	member.selectors = c.selectors
	located, violation := member.put(k.Name, string(k.Value))
	c.spend(maxSteps - member.steps)
	path := k.realPath(located)
	differs := !slices.Equal(path, located)
	if path == nil || member.exhausted() || violation != nil && !differs {
		return path, nil, violation
	}
	v, f := c.read(path, k)
	misread := f == nil && differs && (violation != nil || c.hasOtherRules(located, path))
	switch {
	case c.exhausted():
		return path, nil, limitViolation(k.Name)
	case f != nil && c.probe(path, &value{kind: unknown}) != nil:
		return nil, nil, f.violation(k.Name)
	case f != nil:
		return path, nil, f.violation(k.Name)
	case misread:
		name := path[commonLevels(path, located)]
		if i := slices.IndexFunc(path, func(name string) bool { return strings.Contains(name, "/") }); located == nil && i >= 0 {
			name = path[i]
		}
		return path, nil, &Violation{k.Name, RuleName, "another name than " + quote(name) +
			`, because members split this key into other levels than the file; rename it, nest it as in the schema, or add it to "properties"`}
	}
	return path, v, nil
}

// realPath returns the key's path as it is nested in the configuration file, such as ["db",
// "port"]. The argument is the path that [checker.locate] has inferred from only the key's name and
// the schema.
func (k Key) realPath(located []string) (path []string) {
	if k.Path == nil || k.Name == "" {
		return located
	}
	if located == nil {
		located = strings.Split(k.Name, "/")
	}
	first, head := len(k.Path)-1, k.Name
	for ; first > 0 && len(head) > len(k.Path[first]); first-- {
		head = head[:len(head)-len(k.Path[first])-1]
	}
	// The key may start with a prefix that is not in the configuration file. Split that prefix into
	// property names according to the schema.
	for _, name := range located {
		if len(head)-len(name) <= len(k.Path[first]) {
			break
		}
		path, head = append(path, name), head[len(name)+1:]
	}
	return append(append(path, head), k.Path[first+1:]...)
}

func commonLevels(a, b []string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// hasOtherRules reports whether the server would check a key against the schema rules of another
// property. For example, a configuration file has the key at the path ["a/b"], but the server has
// located it at ["a", "b"].
func (c *checker) hasOtherRules(located, path []string) bool {
	v := &value{kind: someKeys}
	c.probe(located[:commonLevels(located, path)+1], v)
	return v.declared || v.hasMapRules
}

// read parses a key's value as the first JSON type that the schema allows at the given path. For
// example, the text 1 can be a number or a string. The result is a guess if it has another reading.
func (c *checker) read(path []string, k Key) (_ *value, best *failure) {
	canBeText := k.Type != List && k.Type != Null
	if canBeText && c.isTextLikeJSON(path, string(k.Value)) {
		k.Type = Text
	}
	readings := c.readings(string(k.Value))
	var lenient *value // the number that the text means without the strict rules
	if k.Type != Text {
		parser := budget{maxSteps} // use a separate budget, because JSON that exceeds the limits can still be valid as text
		all := slices.Collect(parser.readings(string(k.Value)))
		c.spend(maxSteps - parser.steps)
		if text := strings.TrimRight(string(k.Value), "\r\n"); c.schema.strict && len(all) > 1 && all[1].jsonType() == "number" {
			lenient = scalar(all[1].data)
			all[1].notInteger = strings.ContainsAny(text, ".eE")
			if !json.Valid([]byte(text)) {
				all = all[:1]
			}
		}
		if canBeText {
			// Try the value as a string last.
			all = append(all, all[0])
		} else if len(all) == 1 {
			c.exhaust()
		}
		readings = slices.Values(all[1:])
	}
	binding := k.Type == Literal || c.schema.strict && k.Type != Text
	var tried *value // a reading that has an allowed type, but breaks another rule
	for v := range readings {
		// Do not fall back to a string after such a reading. For example, with a maximum of 10, the
		// number 11 must not pass as the string "11".
		if binding && tried != nil && v.jsonType() == "string" {
			if k.Type == Other && c.probe(path, v) == nil {
				tried.other = v
				return tried, nil // the whole document shows whether other keys allow only text here
			}
			break
		}
		f := c.probe(path, v)
		if f == nil {
			if canBeText && k.Type != Text && v.jsonType() != "string" {
				v.other = plainText(string(k.Value))
			}
			return v, nil
		}
		if !f.otherType || f.at != v {
			tried = v
		}
		if best == nil || !f.wrongType(v) {
			best = f
		}
	}
	onlyNotation := lenient != nil && best != nil && best.rule == "type" && c.probe(path, lenient) == nil
	if onlyNotation {
		best.expected += " in plain decimal notation, such as 10000 for 10_000 or 0.5 for .5"
	}
	return nil, best
}

// isTextLikeJSON reports whether text starts like a list or map, at a path that accepts it only as
// text. It is then not parsed, because a large value would exceed the limits of the check.
func (c *checker) isTextLikeJSON(path []string, text string) bool {
	empty := containerLike(text)
	if empty == nil {
		return false
	}
	f := c.probe(path, empty)
	return f != nil && f.at == empty && f.otherType && c.probe(path, plainText(text)) == nil
}

// child returns the value with this name in the map v. If there is no such value, it adds an empty
// map with this name.
func (v *value) child(name string) *value {
	if v.byName[name] == nil {
		v.add(name, &value{kind: allKeys})
	}
	return v.byName[name]
}

func (v *value) hasValueAbove(path []string) bool {
	for i := 0; i < len(path) && v != nil; i++ {
		if v.kind == exact {
			return true
		}
		v = v.byName[path[i]]
	}
	return false
}

// insert adds the value of a key to the tree v, and returns its node. The caller must insert
// parents first: "a" before "a/b".
func (v *value) insert(path []string, leaf *value) *value {
	for _, name := range path {
		// v is a parent of the inserted key, so it must become a map. Discard its old content,
		// unless it is a map already.
		if v.byName == nil {
			v.children = nil
		}
		v.kind, v.data, v.asNumber, v.other = allKeys, nil, nil, nil
		v = v.child(name)
	}
	v.replace(leaf)
	return v
}

// replace gives v the content of leaf. v keeps its place in the tree.
func (v *value) replace(leaf *value) {
	leaf.name, leaf.parent = v.name, v.parent
	*v = *leaf
	for _, child := range v.children {
		child.parent = v
	}
}

// insertEmptyMap adds an empty map to the document v, at the given path. An existing value stays
// unchanged. This matches 'concord apply', which writes nothing for an empty map.
func (v *value) insertEmptyMap(path []string) {
	for i := 0; i < len(path) && v.kind == allKeys; i++ {
		v = v.child(path[i])
	}
}

// collectData sets v.data to a Go map of v's children, and does the same for nested maps. The JSON
// Schema keywords "enum" and "const" need this form. A map is skipped unless all its keys and
// values are known.
func (v *value) collectData() {
	if v.kind != allKeys {
		return
	}
	data := map[string]any{}
	v.cost = 0
	for _, child := range v.children {
		child.collectData()
		if child.hasData() {
			data[child.name] = child.data
			v.cost += 1 + child.cost
		}
	}
	if len(data) == len(v.children) {
		v.data = data
	}
}
