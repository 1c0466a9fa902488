package keyschema

import (
	"fmt"
	"slices"
	"strings"
)

// failure is a rule that a value violates.
type failure struct {
	at             *value
	rule, expected string
	// otherType is true if the schema expects a different JSON type, such as a number instead of a
	// string.
	otherType bool
}

func (f *failure) wrongType(v *value) bool { return f.at == v && f.rule == "type" }

func (f *failure) violation(name string) *Violation {
	expected, keyPath := f.expected, f.at.key().path()
	if inner := f.at.path()[len(keyPath):]; len(inner) > 0 {
		expected += fmt.Sprintf(" (at %s in the value)", quote("/"+strings.Join(inner, "/")))
	} else if len(keyPath) == 0 && name != "" {
		expected += " (at the top level)"
	} else if key := strings.Join(keyPath, "/"); key != name {
		expected += fmt.Sprintf(" (at %s)", quote(key))
	}
	return &Violation{name, f.rule, expected}
}

func quote(text string) string { return shorten(fmt.Sprintf("%q", shorten(text))) }

// result is the outcome of a schema check: invalid, valid or undecided. A check is undecided if the
// answer depends on keys that it cannot see. The negation of an undecided result is undecided too.
type result struct {
	// failures lists the schema violations in the checked keys. Each makes the configuration
	// invalid, whatever its other keys contain.
	failures []failure
	// certain is true if the checked keys prove that the configuration is valid, whatever its other
	// keys contain.
	certain bool
	// evaluated lists the properties or list items that some subschema may have checked. The JSON
	// Schema keywords unevaluatedProperties and unevaluatedItems need this list.
	evaluated []*value
	// misread lists the keys for which this result assumes the other reading; see guess.go.
	misread []*value
}

func (r *result) failed() bool { return len(r.failures) > 0 }

// checker is the state of one validation against a schema. The number of validation steps is
// limited. Beyond that limit, each [result] is undecided: neither valid nor invalid.
type checker struct {
	budget
	schema               *Schema
	nesting, emptyLevels int
	// assumeEmptyMaps treats a missing property as an empty map, if the schema allows one there. In
	// the store, the two cases look the same, because an empty map has no keys.
	assumeEmptyMaps bool
	selectors       map[string]*value // see selectorsOf
	// triesOther is true while the checker looks for keys whose type was guessed wrongly.
	triesOther bool
}

func (s *Schema) newChecker(steps int) *checker { return &checker{budget: budget{steps}, schema: s} }

// visit applies one subschema to one value.
type visit struct {
	*checker
	result
	n *node
	v *value
}

// check validates a value against a subschema. A nil subschema accepts all values.
//
// Pass true to also compute result.certain, which costs extra work. That field says whether the
// value is valid no matter what its unknown parts contain.
func (c *checker) check(n *node, v *value, prove bool) result {
	if c.nesting == maxNesting || !c.spend(1) {
		c.exhaust()
		return result{}
	}
	t := visit{c, result{certain: prove}, n, v}
	switch {
	case n == nil:
	case n.forbiddenBy != "":
		t.fail(n.forbiddenBy, "only names and items that the schema allows")
	case v.kind == unknown:
		t.certain = false
	default:
		v.describedAsMap = v.describedAsMap || n.describesMap || slices.Contains(n.types, "object")
		v.hasMapRules = v.hasMapRules || n.describesMap
		c.nesting++
		t.checkValue()
		t.checkMap()
		t.checkList()
		t.checkCombinations()
		t.checkUnevaluated()
		c.nesting--
	}
	if c.exhausted() {
		return result{}
	}
	return t.result
}

// test validates the current value against the subschema of a JSON Schema "if" or "not".
func (t *visit) test(n *node) result {
	defer func(before bool) { t.assumeEmptyMaps = before }(t.assumeEmptyMaps)
	// Validation can treat a missing property as an empty map, because the store cannot hold empty
	// maps. Turn this off inside "if" and "not".
	t.assumeEmptyMaps = false
	return t.check(n, t.v, true)
}

// done reports whether the validation can stop early. It stops when its work budget is used up. It
// also stops at the first violation, except in CheckAll.
func (t *visit) done() bool { return t.exhausted() || t.failed() && t.v.kind != allKeys }

func (t *visit) fail(rule, expected string) { t.failAt(t.v, rule, expected) }

func (t *visit) failAt(v *value, rule, expected string) {
	t.failures, t.certain = append(t.failures, failure{v, rule, expected, rule == "type"}), false
}

// include adds a result that must also be valid.
func (t *visit) include(r result) {
	t.spend(len(r.failures) + len(r.evaluated) + len(r.misread))
	t.misread = append(t.misread, r.misread...)
	t.failures, t.evaluated = append(t.failures, r.failures...), append(t.evaluated, r.evaluated...)
	t.certain = t.certain && r.certain
}

func (t *visit) checkCombinations() {
	for _, n := range t.n.allOf {
		if t.done() {
			break
		}
		t.include(t.check(n, t.v, t.certain))
	}
	t.checkAlternatives("anyOf", t.n.anyOf)
	t.checkAlternatives("oneOf", t.n.oneOf)
	if t.n.not != nil && !t.done() {
		r := t.test(t.n.not)
		misread := len(r.misread) > 0 // the subschema does not match the current readings
		t.certain = t.certain && (r.failed() || misread)
		if r.certain && !misread {
			t.fail("not", `a value that does not match the schema in "not"`)
		}
	}
	if t.n.condition != nil && !t.done() {
		t.checkCondition()
	}
}

func (t *visit) checkCondition() {
	r := t.test(t.n.condition)
	if known := t.selector(); known != nil && !r.certain && !r.failed() {
		selected := t.check(t.n.condition, known, true)
		r.failures, r.certain = selected.failures, selected.certain
	}
	if r.failed() {
		t.include(t.check(t.n.otherwise, t.v, t.certain))
		return
	}
	if len(r.misread) > 0 {
		t.checkMisreadCondition(r)
		return
	}
	t.include(r)
	if r.certain {
		t.include(t.check(t.n.then, t.v, t.certain))
	} else {
		t.checkAlternatives("if", []*node{t.n.then, t.n.otherwise})
	}
}

func (t *visit) checkAlternatives(keyword string, alternatives []*node) {
	if len(alternatives) == 0 || t.done() {
		return
	}
	var failures []failure
	var ifMisread []result // of the alternatives that match only with other readings
	possible, certain, onlyOne := 0, 0, keyword == "oneOf"
	for _, n := range t.selected(alternatives) {
		r := t.check(n, t.v, t.certain || onlyOne)
		if r.failed() {
			failures = append(failures, r.failures[0])
			continue
		}
		if len(r.misread) > 0 {
			ifMisread = append(ifMisread, r)
			continue
		}
		possible++
		if r.certain {
			certain++
		}
		t.include(result{certain: true, evaluated: r.evaluated})
	}
	if possible == 0 && len(ifMisread) > 0 {
		t.include(ifMisread[0])
		return
	}
	t.certain = t.certain && certain > 0 && (!onlyOne || possible == 1)
	if possible == 0 {
		t.failAlternatives(keyword, failures)
	} else if onlyOne && certain > 1 {
		t.fail(keyword, "a value that matches only one of the alternatives")
	}
}

// failAlternatives records one combined failure for a value that matches no alternative of a
// keyword such as "anyOf".
func (t *visit) failAlternatives(keyword string, failures []failure) {
	// Prefer the alternatives that expect the value's type, because the user probably meant one of
	// them.
	if near := slices.DeleteFunc(slices.Clone(failures), func(f failure) bool { return f.wrongType(t.v) }); len(near) > 0 {
		failures = near
	}
	combined := failures[0]
	for _, f := range failures[1:] {
		if f.at != combined.at && t.v.kind != someKeys {
			t.fail(keyword, "a value that matches one of the alternatives")
			return
		}
		combined.otherType = combined.otherType && (f.otherType || f.at != combined.at)
		if f.at == combined.at && f.expected != combined.expected {
			combined.expected = shorten(combined.expected + " or " + f.expected)
			if f.rule != combined.rule {
				combined.rule = keyword
			}
		}
	}
	t.failures = append(t.failures, combined)
}
