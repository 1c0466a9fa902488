package main

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
)

// The description consists of YAML nodes, because Go maps would lose the order of paths and fields.

// mapping builds a YAML mapping from the arguments key1, value1, key2, value2, and so on. See
// [node] for the allowed value types.
func mapping(pairs ...any) *yaml.Node {
	m := &yaml.Node{Kind: yaml.MappingNode}
	for i := 0; i < len(pairs); i += 2 {
		set(m, pairs[i].(string), pairs[i+1])
	}
	return m
}

func sequence[T any](items ...T) *yaml.Node {
	s := &yaml.Node{Kind: yaml.SequenceNode}
	for _, item := range items {
		s.Content = append(s.Content, node(item))
	}
	return s
}

// node converts a string, a bool or a *yaml.Node to a YAML node. Pass nil to get a placeholder for
// a value that is set later.
func node(value any) *yaml.Node {
	switch v := value.(type) {
	case *yaml.Node:
		return v
	case string:
		n := new(yaml.Node)
		n.SetString(v)
		return n
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(value)}
}

// oneLine makes the encoder write n on one line.
func oneLine(n *yaml.Node) *yaml.Node {
	n.Style = yaml.FlowStyle
	return n
}

// get returns the value of a key in m, or nil.
func get(m *yaml.Node, key string) *yaml.Node {
	for i := 0; i < len(m.Content); i += 2 {
		if m.Content[i].Value == key {
			return m.Content[i+1]
		}
	}
	return nil
}

// set adds or replaces the value of a key in m. It omits an empty string.
func set(m *yaml.Node, key string, value any) {
	switch old := get(m, key); {
	case value == "":
	case old != nil:
		*old = *node(value)
	default:
		m.Content = append(m.Content, node(key), node(value))
	}
}

// merge copies the values of from into m. If both values of a key are mappings, it merges them.
func merge(m, from *yaml.Node) {
	for i := 0; i < len(from.Content); i += 2 {
		key, value := from.Content[i].Value, from.Content[i+1]
		if old := get(m, key); old != nil && old.Kind == yaml.MappingNode && value.Kind == yaml.MappingNode {
			merge(old, value)
		} else {
			set(m, key, value)
		}
	}
}

// parse returns the mapping in a YAML or JSON text.
func (g *generator) parse(text string) *yaml.Node {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
		first, _, _ := strings.Cut(text, "\n")
		g.failf("parse %q: %w", first, err)
		return mapping()
	}
	return doc.Content[0]
}

// keywords parses keywords of JSON Schema, as in "type: integer, minimum: 1".
func (g *generator) keywords(text string) *yaml.Node { return g.parse("{" + text + "}") }
