package keyschema

import (
	"fmt"
	"slices"
)

const expectedRequired = "a value, because the name is required"

func (t *visit) checkChild(n *node, child *value) {
	if n == nil || child.kind == absent || t.done() {
		return
	}
	r := t.checkReadings(n, child)
	r.evaluated = nil
	if t.schema.unevaluated {
		r.evaluated = []*value{child}
	}
	t.include(r)
}

func (t *visit) checkMap() {
	n, v := t.n, t.v
	if t.done() || !n.describesMap || v.jsonType() != "object" {
		return
	}
	if v.kind == someKeys && (n.additionalProperties != nil || n.propertyNames != nil || n.patternProperties != nil) {
		t.certain = false
	}
	for _, child := range v.children {
		if t.done() {
			return
		}
		t.checkProperty(child)
	}
	for i := 0; i < len(n.names) && t.certain && v.kind == someKeys; i++ {
		t.certain = !t.mayContain(v, n.names[i]) || v.byName[n.names[i]] != nil
	}
	t.checkRequired("required", n.required, expectedRequired)
	for _, d := range n.dependencies {
		t.checkDependency(d)
	}
	t.checkSize()
}

func (t *visit) checkProperty(child *value) {
	t.spend(1 + len(child.name)/bytesPerStep)
	n, matched := t.n.properties[child.name]
	child.declared = child.declared || matched
	if t.n.propertyNames != nil && child.kind != absent {
		if r := t.check(t.n.propertyNames, scalar(child.name), false); r.failed() {
			t.failAt(child, "propertyNames", "another name: "+r.failures[0].expected)
		}
	}
	t.checkChild(n, child)
	for _, p := range t.n.patternProperties {
		if p.matches(&t.budget, child.name) {
			matched = true
			t.checkChild(p.schema, child)
		}
	}
	if !matched {
		t.checkChild(t.n.additionalProperties, child)
	}
}

func (t *visit) checkRequired(keyword string, names []string, expected string) {
	for _, name := range names {
		switch {
		case t.done():
			return
		case !t.mayContain(t.v, name):
			t.failAt(&value{name: name, parent: t.v}, keyword, expected)
		case t.v.byName[name] == nil:
			t.certain = false
		default:
			t.v.byName[name].declared = true
		}
	}
}

func (t *visit) checkDependency(d dependency) {
	t.spend(1 + len(d.name)/bytesPerStep)
	if child := t.v.byName[d.name]; child == nil || child.kind == absent {
		if (t.certain || t.schema.unevaluated) && t.v.kind == someKeys && t.mayContain(t.v, d.name) {
			t.include(result{evaluated: t.check(d.schema, t.v, false).evaluated})
		}
		return
	}
	t.checkRequired(d.keyword, d.required, d.expected)
	t.include(t.check(d.schema, t.v, t.certain))
}

func (t *visit) checkSize() {
	n, count := t.n, len(t.v.children)
	if n.minProperties == 0 && n.maxProperties == unlimited {
		return
	}
	t.certain = t.certain && t.v.kind != someKeys && count >= n.minProperties
	switch {
	case count > n.maxProperties:
		t.fail("maxProperties", fmt.Sprintf("a map whose number of names is at most %d", n.maxProperties))
	case count < n.minProperties && t.possibleNames() < n.minProperties:
		t.fail("minProperties", fmt.Sprintf("a map whose number of names is at least %d", n.minProperties))
	}
}

// possibleNames returns an upper bound for the number of properties in the map that is being
// validated.
func (t *visit) possibleNames() int {
	count := len(t.v.children)
	// If only some of the map's keys are known, there can be any number of others.
	if t.v.kind == someKeys {
		return unlimited
	} else if !t.hidesEmptyMaps(t.v) {
		return count
	}
	// allowsEmptyMap reports whether a property with the schema n may be an empty map. An empty map
	// has no key in the store, so such a property may exist unseen and must be counted too.
	allowsEmptyMap := func(n *node) bool {
		empty := &value{kind: exact, data: map[string]any{}}
		return t.check(n, empty, true).certain && empty.describedAsMap
	}
	if allowsEmptyMap(t.n.additionalProperties) ||
		slices.ContainsFunc(t.n.patternProperties, func(p patternProperty) bool { return allowsEmptyMap(p.schema) }) {
		return unlimited
	}
	for _, name := range t.n.names {
		if t.mayContain(t.v, name) && t.v.byName[name] == nil {
			count++
		}
	}
	return count
}

func (t *visit) checkList() {
	if t.done() || t.v.jsonType() != "array" || !t.spend(len(t.v.children)) {
		return
	}
	n, matches := t.n, 0
	for i, item := range t.v.children {
		if i < len(n.prefixItems) {
			t.checkChild(n.prefixItems[i], item)
		} else {
			t.checkChild(n.items, item)
		}
		if n.contains != nil && t.check(n.contains, item, true).certain {
			matches++
			t.evaluated = append(t.evaluated, item)
		}
	}
	if n.contains != nil && matches < n.minContains {
		t.fail("contains", fmt.Sprintf(`a list in which "contains" matches at least %d of the items`, n.minContains))
	} else if matches > n.maxContains {
		t.fail("maxContains", fmt.Sprintf(`a list in which "contains" matches at most %d of the items`, n.maxContains))
	}
}

func (t *visit) checkUnevaluated() {
	n := t.n.unevaluatedProperties
	if t.v.jsonType() == "array" {
		n = t.n.unevaluatedItems
	}
	if n == nil || t.failed() || !t.spend(len(t.v.children)) {
		return
	}
	t.certain = t.certain && t.v.kind != someKeys
	evaluated := map[*value]bool{}
	for _, child := range t.evaluated {
		evaluated[child] = true
	}
	for _, child := range t.v.children {
		if !evaluated[child] {
			t.checkChild(n, child)
		}
	}
}
