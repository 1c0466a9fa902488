package keyschema

import (
	"math"
	"slices"
)

const unlimited = math.MaxInt32

// node is a compiled part of a JSON Schema. Most fields are named after the JSON Schema keyword
// that they implement.
type node struct {
	// forbiddenBy is set if this subschema is the literal false, which rejects all values. It names
	// the keyword that contains the subschema.
	forbiddenBy  string
	types        []string
	expectedType string
	assertions   []assertion

	allOf, anyOf, oneOf             []*node // allOf includes the targets of references
	not, condition, then, otherwise *node

	// describesMap is true if this schema has a keyword for maps, such as "properties". Subschemas
	// for the same value, as in "allOf", count too.
	describesMap                                               bool
	properties                                                 map[string]*node
	names, required                                            []string // names contains the keys of the map properties, in a fixed order
	patternProperties                                          []patternProperty
	additionalProperties, unevaluatedProperties, propertyNames *node
	dependencies                                               []dependency
	minProperties, maxProperties                               int

	prefixItems                       []*node
	items, unevaluatedItems, contains *node
	minContains, maxContains          int
}

type patternProperty struct {
	pattern
	schema *node
}

// dependency applies if a map contains name.
type dependency struct {
	keyword, name, expected string
	required                []string
	schema                  *node
}

func (n *node) allows(jsonType string) bool {
	return n.types == nil || slices.Contains(n.types, jsonType)
}

// inPlace returns the subschemas of n that validate the value itself, and not its properties or
// elements. Examples are those under "allOf", "not" and "if".
func (n *node) inPlace() []*node {
	out := slices.Concat(n.allOf, n.anyOf, n.oneOf, []*node{n.not, n.condition, n.then, n.otherwise})
	for _, d := range n.dependencies {
		out = append(out, d.schema)
	}
	return slices.DeleteFunc(out, func(n *node) bool { return n == nil })
}

// relations returns the keywords of the subschema n that make several properties of a map depend on
// each other, such as "oneOf" or "minProperties".
func (n *node) relations() (keywords []string) {
	forMaps := func(nodes ...*node) int {
		return len(slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return n == nil || !n.describesMap }))
	}
	for keyword, relates := range map[string]bool{
		"anyOf": forMaps(n.anyOf...) > 1, "oneOf": forMaps(n.oneOf...) > 1, "not": forMaps(n.not) > 0, "if": forMaps(n.condition) > 0,
		"minProperties": n.minProperties > 0, "maxProperties": n.maxProperties < unlimited,
	} {
		if relates {
			keywords = append(keywords, keyword)
		}
	}
	for _, d := range n.dependencies {
		keywords = append(keywords, d.keyword)
	}
	return keywords
}
