// Package keyschema checks keys against a JSON Schema that describes the file from which "concord apply" creates them.
// docs/reference/schemas.md has the rules.
//
// The library jsonschema-go compares values. This package follows references and subschemas itself, because the library can
// neither count its steps nor check a document of which only one key is known.
package keyschema

import (
	"maps"
	"slices"
	"strings"
)

// MaxSize is the size limit of a schema in bytes.
const MaxSize = 1 << 20

const (
	maxSteps     = 1_000_000     // to compile a schema, or to check one key
	maxKeySteps  = 4 * maxSteps  // to check a key like a member, and then to choose its type
	maxAllSteps  = 10 * maxSteps // for CheckAll, in addition to stepsPerKey
	stepsPerKey  = 500
	bytesPerStep = 32
	maxLevels    = 128  // of JSON, and of the name of a key
	maxNesting   = 2000 // of subschemas and references
	maxText      = 200  // bytes in each part of a message
)

// RuleLimit is a value of [Violation.Rule]. It means that the check would be too expensive.
const RuleLimit = "limit"

// Schema is a compiled schema. It is safe for concurrent use. Names are relative to the prefix, such as "db/port".
type Schema struct {
	root   *node
	strict bool
	// selectors contains the property names whose subschema has "const" or "enum". Such a property can select an alternative.
	selectors map[string]bool
	// slashNames is true if the schema declares a name with a slash.
	slashNames bool
	// unevaluated is true if the schema contains unevaluatedProperties or unevaluatedItems.
	unevaluated bool
	ignored     []string
}

// Violation describes why the schema rejects a key.
type Violation struct {
	// Name is the key that violates the rule. If the rule relates several keys, Name is the map that contains them, or "" for the top
	// level.
	Name string
	// Rule is a keyword such as "maximum", [RuleLimit] or [RuleName].
	Rule string
	// Expected is the text that follows the word "expected" in a message, such as "at most 65535". It can contain a path inside
	// a JSON value, but never the value of a key.
	Expected string
}

func limitViolation(name string) *Violation {
	return &Violation{name, RuleLimit, "less data, fewer levels or a simpler schema, because the check exceeds its limits"}
}

// CheckPut returns a violation if the key is invalid regardless of the other keys, otherwise nil.
func (s *Schema) CheckPut(name string, value []byte) *Violation {
	_, violation := s.newChecker(maxSteps).put(name, string(value))
	return violation
}

// Ignored returns the keywords of the schema that have no effect, such as mistyped ones, sorted. It omits annotations such as
// "description".
func (s *Schema) Ignored() []string { return slices.Compact(slices.Sorted(slices.Values(s.ignored))) }

// CheckDelete returns a violation if the schema requires the key no matter which other keys exist. Otherwise it returns nil.
func (s *Schema) CheckDelete(name string) *Violation {
	c := s.newChecker(maxSteps)
	path, _ := c.locate(name)
	// Allow the deletion of a key that the schema forbids, or that is too expensive to check. Otherwise such a key could not be deleted.
	if len(path) == 0 || c.probe(path, &value{kind: absent}) == nil || c.exhausted() {
		return nil
	}
	return &Violation{name, "required", expectedRequired}
}

// OptionalMap returns the innermost map that contains the key and that the schema allows to be absent, such as "db/tls". It returns "" if
// there is none.
func (s *Schema) OptionalMap(name string) string {
	c := s.newChecker(maxSteps)
	path, _ := c.locate(name)
	for n := len(path) - 1; n > 0; n-- {
		if c.probe(path[:n], &value{kind: absent}) == nil && !c.exhausted() {
			return strings.Join(path[:n], "/")
		}
	}
	return ""
}

// Relations returns the sorted keywords of this schema that relate several keys. Only CheckAll checks them completely.
func (s *Schema) Relations() []string {
	found, seen := map[string]bool{}, map[*node]bool{}
	for queue := []*node{s.root}; len(queue) > 0; queue = queue[1:] {
		n := queue[0]
		if n == nil || seen[n] || !n.allows("object") {
			continue
		}
		seen[n] = true
		for _, keyword := range n.relations() {
			found[keyword] = true
		}
		queue = append(append(queue, n.inPlace()...), n.additionalProperties, n.unevaluatedProperties)
		queue = slices.AppendSeq(queue, maps.Values(n.properties))
		for _, p := range n.patternProperties {
			queue = append(queue, p.schema)
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// budget limits the work of one call.
type budget struct{ steps int }

func (b *budget) exhausted() bool { return b.steps < 0 }
func (b *budget) exhaust()        { b.steps = -1 }

// spend reports whether the work can continue.
func (b *budget) spend(steps int) bool {
	b.steps = max(b.steps-steps, -1)
	return !b.exhausted()
}

func shorten(text string) string {
	if len(text) > maxText {
		text = text[:maxText] + "..."
	}
	return strings.ToValidUTF8(text, "")
}
