// Package keyschema validates keys against a JSON Schema. The schema describes the keys as one
// document, like the input file of "concord apply"; see docs/reference/schemas.md.
//
// The library jsonschema-go only checks single values. This package walks references and subschemas
// itself, because the library cannot limit its work or check one key without the rest of the
// document.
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

// RuleLimit is the value of [Violation.Rule] when checking the data against the schema would take
// too much work.
const RuleLimit = "limit"

// Schema is a compiled JSON Schema for the keys under a prefix. Its methods use key names without
// that prefix, such as "db/port" for "app/db/port". It is safe for concurrent use.
type Schema struct {
	root   *node
	strict bool
	// selectors contains the names of the properties that have "const" or "enum". The value of such
	// a property can decide which alternative of a keyword like "oneOf" applies.
	selectors map[string]bool
	// slashNames is true if a property name in the schema contains a slash, as in "a/b".
	slashNames bool
	// unevaluated is true if the schema contains unevaluatedProperties or unevaluatedItems.
	unevaluated bool
	ignored     []string
}

// Violation describes why the schema rejects a key.
type Violation struct {
	// Name is the key that violates the rule. If the rule involves several keys, Name is their
	// parent, such as "db" for "db/host" and "db/port". The top level is "".
	Name string
	// Rule names the violated rule. It is a JSON Schema keyword such as "maximum", or one of the
	// constants [RuleLimit] and [RuleName].
	Rule string
	// Expected describes what the schema requires, such as "at most 65535". Messages print it after
	// the word "expected". It can mention a path inside a JSON value, but never reveals the stored
	// value.
	Expected string
}

func limitViolation(name string) *Violation {
	return &Violation{name, RuleLimit, "less data, fewer levels or a simpler schema, because the check exceeds its limits"}
}

// CheckPut checks one key and its value against the schema, and returns the violation or nil. It
// skips rules that depend on other keys.
func (s *Schema) CheckPut(name string, value []byte) *Violation {
	_, violation := s.newChecker(maxSteps).put(name, string(value))
	return violation
}

// Ignored returns the keywords of the schema that have no effect, such as mistyped ones, sorted. It
// omits annotations such as "description".
func (s *Schema) Ignored() []string { return slices.Compact(slices.Sorted(slices.Values(s.ignored))) }

// CheckDelete returns a violation if the schema requires the key no matter which other keys exist.
// Otherwise it returns nil.
func (s *Schema) CheckDelete(name string) *Violation {
	c := s.newChecker(maxSteps)
	path, _ := c.locate(name)
	// Allow the deletion unless the schema is known to require the key. In particular, allow it if
	// the key is invalid or the check has hit its work limit, because users must be able to remove
	// such keys.
	if len(path) == 0 || c.probe(path, &value{kind: absent}) == nil || c.exhausted() {
		return nil
	}
	return &Violation{name, "required", expectedRequired}
}

// OptionalMap returns the innermost optional map that contains the named key, or "". For example,
// it returns "db/tls" for "db/tls/cert" if the schema allows "db/tls" to be absent.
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

// Relations returns the keywords in this schema that involve several keys at once, such as "oneOf"
// or "minProperties". The list is sorted. Only CheckAll checks these keywords completely.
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
