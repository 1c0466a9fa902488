package configfile

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// HasTypes reports whether the format distinguishes booleans, numbers and lists from text.
func (f Format) HasTypes() bool { return f == YAML || f == JSON || f == TOML }

// LooksTyped reports whether a value is a boolean, a number or a list in the syntax of JSON.
func LooksTyped(value []byte) bool {
	return len(value) > 0 && strings.IndexByte("[tf-0123456789", value[0]) >= 0 && json.Valid(value)
}

// WithTypes marks the entries that [Encode] should write as booleans, numbers or lists instead of
// strings.
//
// An entry with Text stays a string, and one with Null becomes null, except in TOML.
// A value also stays a string if it would be read back as a different text. For example, the number
// 1.10 would come back as 1.1. The second result lists the keys of such values.
func WithTypes(format Format, entries []Entry) (typed []Entry, untyped []string) {
	typed = slices.Clone(entries)
	for i, e := range entries {
		if e.Null && format != TOML {
			typed[i].typed = &typedValue{&node{kind: scalarNode, null: true}}
		}
		if e.Text || !LooksTyped(e.Value) {
			continue
		}
		typed[i].typed = typeOf(format, e.Value)
		if typed[i].typed == nil {
			untyped = append(untyped, e.Key)
		}
	}
	return typed, untyped
}

func typeOf(format Format, value []byte) *typedValue {
	n, err := parseJSON(string(value))
	if err != nil || newBudget("").measure(n, -1, maxDepth-maxLevels) != nil {
		return nil
	}
	v := &typedValue{n}
	if n.kind == listNode {
		if _, err := Encode(format, []Entry{{Key: "k", Value: value, typed: v}}); err != nil {
			return nil
		}
	} else if !isExact(string(value)) {
		return nil
	}
	return v
}

// isExact reports whether text is a boolean or a 64-bit number that keeps its spelling when it is
// parsed and printed again. For example, "1.5" is exact, but "1.50" and "007" are not.
func isExact(text string) bool {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return strconv.FormatInt(n, 10) == text
	}
	f, err := strconv.ParseFloat(text, 64)
	return text == "true" || text == "false" ||
		err == nil && strings.Contains(text, ".") && strconv.FormatFloat(f, 'f', -1, 64) == strings.TrimSuffix(text, ".0")
}

// typedValue is a value that [Encode] writes as a boolean, number or list, and not as a string. In
// every file format, numbers keep their exact digits and map keys keep their order.
type typedValue struct{ root *node }

func (v *typedValue) MarshalJSON() ([]byte, error) { return v.inline(":") }

// MarshalTOML writes the value like JSON, but with equals signs instead of colons. The result is a
// valid inline value of TOML, unless it contains null.
func (v *typedValue) MarshalTOML() ([]byte, error) { return v.inline("=") }

func (v *typedValue) MarshalYAML() (any, error) { return v.root.toYAML(), nil }

func (v *typedValue) inline(colon string) ([]byte, error) {
	var b strings.Builder
	err := v.root.writeJSON(&b, colon)
	return []byte(b.String()), err
}

func (n *node) toYAML() *yaml.Node {
	out := &yaml.Node{Kind: yaml.ScalarNode, Value: n.text}
	switch {
	case n.kind == mapNode:
		out.Kind = yaml.MappingNode
	case n.kind == listNode:
		out.Kind = yaml.SequenceNode
	case n.null:
		out.Value = "null"
	case n.typed:
	case len(n.text) > len("off") && n.text[0] != '_' && envName.MatchString(n.text):
		// Tag the word as a string, so that the YAML encoder quotes it only if necessary. Short
		// words such as "no" and "off" are booleans in YAML 1.1, so the default case below always
		// quotes them.
		out.Tag = "!!str"
	default:
		out.Style = yaml.DoubleQuotedStyle
	}
	for i, child := range n.children {
		if n.kind == mapNode {
			out.Content = append(out.Content, (&node{text: n.names[i]}).toYAML())
		}
		out.Content = append(out.Content, child.toYAML())
	}
	return out
}
