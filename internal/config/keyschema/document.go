package keyschema

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// RuleName is the rule of a violation if members would split a key into other names than its file has.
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

// Key is a key, with the details that only its file has.
type Key struct {
	Name  string
	Value []byte
	Type  Type
	// Expires is true for a stored key with a lease or TTL.
	Expires bool
	// Path contains the names in the file, or is nil. It ends like Name, but can start above or below the prefix of the schema.
	Path []string
}

// Document is the content of a prefix.
type Document struct {
	Keys      map[string]Key // by name
	EmptyMaps []Key
	// Complete is false if an earlier file can have had more empty maps, which stored keys do not show.
	Complete bool
}

// CheckKey is like CheckPut, but also uses the path and the type in the file.
func (s *Schema) CheckKey(k Key) *Violation {
	_, _, violation := s.newChecker(maxKeySteps).resolve(k)
	return violation
}

// CheckAll gives each key one path and one type, and checks the resulting document. The result is sorted.
func (s *Schema) CheckAll(d Document) []Violation {
	all := s.newChecker(maxAllSteps + stepsPerKey*(len(d.Keys)+len(d.EmptyMaps)))
	root, out := all.assemble(d)
	all.assumeEmptyMaps = !d.Complete
	for _, f := range all.check(s.root, root, false).failures {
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

// assemble returns the tree of d, and the violations of single keys. Their values are unknown in the tree.
func (c *checker) assemble(d Document) (root *value, out []Violation) {
	root = &value{kind: allKeys}
	selectors := c.selectorsOf(d)
	for _, name := range slices.Sorted(maps.Keys(d.Keys)) {
		one := c.schema.newChecker(maxKeySteps)
		one.selectors = selectors
		path, v, violation := one.resolve(d.Keys[name])
		if c.schema.strict && violation == nil && root.hasValueAbove(path) {
			violation = &Violation{name, "strict", "no key below a key that has a value"}
		}
		if violation != nil {
			out, v = append(out, *violation), &value{kind: unknown}
		}
		if path != nil {
			root.insert(path, v)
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
	return root, out
}

// resolve returns the path of a key, which is nil if the schema allows none, and either its value or a violation.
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

// realPath returns the path in the file, relative to the schema. The levels above the file are those of located.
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

// hasOtherRules reports whether the schema has rules for the first name in located that is not in the file.
func (c *checker) hasOtherRules(located, path []string) bool {
	v := &value{kind: someKeys}
	c.probe(located[:commonLevels(located, path)+1], v)
	return v.declared || v.hasMapRules
}

// read returns the first reading of a key that the schema allows at path. Text is the last, unless the file contains text.
func (c *checker) read(path []string, k Key) (_ *value, best *failure) {
	readings := c.readings(string(k.Value))
	var lenient *value // the number that the text means without the strict rules
	if k.Type != Text {
		parser := budget{maxSteps} // JSON above the limits is still text
		all := slices.Collect(parser.readings(string(k.Value)))
		c.spend(maxSteps - parser.steps)
		if text := strings.TrimRight(string(k.Value), "\r\n"); c.schema.strict && len(all) > 1 && all[1].jsonType() == "number" {
			lenient = scalar(all[1].data)
			all[1].notInteger = strings.ContainsAny(text, ".eE")
			if !json.Valid([]byte(text)) {
				all = all[:1]
			}
		}
		if k.Type != List && k.Type != Null {
			all = append(all, all[0])
		} else if len(all) == 1 {
			c.exhaust()
		}
		readings = slices.Values(all[1:])
	}
	binding, tried := k.Type == Literal || c.schema.strict && k.Type != Text, false
	for v := range readings {
		if binding && tried && v.jsonType() == "string" { // a type that the schema allows must meet the rules for this type
			break
		}
		f := c.probe(path, v)
		if f == nil {
			return v, nil
		}
		tried = tried || !f.otherType || f.at != v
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

// child returns the value of a name, and adds a map if there is none.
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

// insert adds a key. The keys below it must follow; they extend a JSON object, and replace any other value.
func (v *value) insert(path []string, leaf *value) {
	for _, name := range path {
		if v.byName == nil {
			v.children = nil
		}
		v.kind, v.data, v.asNumber = allKeys, nil, nil
		v = v.child(name)
	}
	leaf.name, leaf.parent = v.name, v.parent
	*v = *leaf
	for _, child := range v.children {
		child.parent = v
	}
}

// insertEmptyMap replaces no key, because apply writes nothing for an empty map.
func (v *value) insertEmptyMap(path []string) {
	for i := 0; i < len(path) && v.kind == allKeys; i++ {
		v = v.child(path[i])
	}
}

// collectData sets the data of the maps without unknown values, for "enum" and "const".
func (v *value) collectData() {
	if v.kind != allKeys {
		return
	}
	data := map[string]any{}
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
