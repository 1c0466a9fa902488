package configfile

import (
	"encoding/base64"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

func parseYAML(text string) (trees []tree, _ error) {
	documents, err := yamlDocuments(text)
	if err == nil {
		err = checkSeparators(text, documents)
	}
	if err != nil {
		return nil, err
	}
	t := yamlTree{budget: newBudget(text), anchors: map[*yaml.Node]*node{}}
	for _, d := range documents {
		root, err := t.block(d.Content[0])
		if err != nil {
			return nil, err
		}
		if !root.null {
			trees = append(trees, tree{root, d.Line})
		}
	}
	return trees, nil
}

// yamlTree converts the nodes of the YAML library. It converts a value with an anchor only once.
type yamlTree struct {
	// budget counts the names in all maps, because aliases and merge keys repeat them.
	budget *budget
	// anchors contains the converted values that have an anchor. A value is nil during its conversion.
	anchors map[*yaml.Node]*node
}

// swallowedSyntax matches a text that would be a list item or a map if a normal space followed.
var swallowedSyntax = regexp.MustCompile(`^(?:-|[\w./-]+:)([^\x00-\x7f])`)

// block converts a value in a position where a map or list can start.
func (t *yamlTree) block(n *yaml.Node) (*node, error) {
	if n.Kind == yaml.ScalarNode && n.Style == 0 {
		if found := swallowedSyntax.FindStringSubmatch(n.Value); found != nil && invisible([]rune(found[1])[0]) {
			return nil, invisibleError(n.Line, []rune(found[1])[0])
		}
	}
	return t.value(n)
}

func (t *yamlTree) value(n *yaml.Node) (*node, error) {
	line := n.Line
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if n.Anchor == "" {
		return t.convert(n)
	}
	shared, known := t.anchors[n]
	if known && shared == nil {
		return nil, fmt.Errorf("line %d: the alias *%s refers to a value that contains it", line, n.Anchor)
	}
	if !known {
		t.anchors[n] = nil
		var err error
		if shared, err = t.convert(n); err != nil {
			return nil, err
		}
		t.anchors[n] = shared
	}
	out := *shared
	out.line = line
	return &out, nil
}

func (t *yamlTree) convert(n *yaml.Node) (*node, error) {
	switch n.Kind {
	case yaml.ScalarNode:
		return yamlScalar(n)
	case yaml.MappingNode:
		return t.mapping(n)
	}
	out := &node{kind: listNode, line: n.Line}
	for _, item := range n.Content {
		child, err := t.block(item)
		if err != nil {
			return nil, err
		}
		out.children = append(out.children, child)
	}
	return out, checkTag(n, "!!seq")
}

func (t *yamlTree) mapping(n *yaml.Node) (*node, error) {
	if err := checkTag(n, "!!map"); err != nil {
		return nil, err
	}
	out := &node{kind: mapNode, line: n.Line}
	var merged []*node
	for pair := range slices.Chunk(n.Content, 2) {
		name, child, err := t.pair(pair[0], pair[1])
		if err == nil && pair[0].ShortTag() == "!!merge" {
			merged, err = t.appendMerged(merged, child)
		} else if err == nil {
			err = out.set(name, child)
		}
		if err != nil {
			return nil, err
		}
	}
	for _, m := range merged { // earlier values have priority (yaml.org/type/merge.html)
		for i, name := range m.names {
			if out.child(name) == nil {
				_ = out.set(name, m.children[i]) // the name does not exist yet
			}
		}
	}
	return out, nil
}

// pair converts a name in a map and its value.
func (t *yamlTree) pair(key, value *yaml.Node) (string, *node, error) {
	name, err := t.value(key)
	switch {
	case err != nil:
		return "", nil, err
	case name.kind != scalarNode:
		return "", nil, fmt.Errorf("line %d: a name must be a text, not a list or map", name.line)
	case name.null && key.Kind == yaml.AliasNode:
		name.text = key.Alias.Value
	case name.null: // null and ~ are normal names
		name.text = key.Value
	}
	convert := t.value
	if value.Line > key.Line {
		convert = t.block
	}
	child, err := convert(value)
	if err != nil {
		return "", nil, err
	}
	child.swallowed = swallowed(key, value)
	return name.text, child, t.budget.spend(name.line, len(name.text))
}

// swallowed returns the first character of a text such as #1e90ff or &secret that is in the place of a
// value, but is a comment or an anchor. Otherwise it returns 0.
func swallowed(key, value *yaml.Node) byte {
	switch {
	case !isOmitted(value):
		return 0
	case value.Anchor != "":
		return '&'
	case looksLikeValue(key.LineComment + value.LineComment):
		return '#'
	}
	return 0
}

// appendMerged appends the maps of a merge key (<<), whose value is a map or a list of maps.
func (t *yamlTree) appendMerged(merged []*node, value *node) ([]*node, error) {
	maps := []*node{value}
	if value.kind == listNode {
		maps = value.children
	}
	for _, m := range maps {
		if m.kind != mapNode {
			return nil, fmt.Errorf("line %d: the value of << must be a map", value.line)
		}
		for _, name := range append([]string{"<<"}, m.names...) { // an empty map also costs time
			if err := t.budget.spend(value.line, len(name)); err != nil {
				return nil, err
			}
		}
	}
	return append(merged, maps...), nil
}

// yamlScalar returns the text as written, for example "no", "0x10" or "1e3". Other YAML libraries
// could convert these values.
func yamlScalar(n *yaml.Node) (*node, error) {
	out := &node{line: n.Line, text: n.Value}
	if n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) == 0 {
		if err := checkUnquoted(n.Value, n.Line); err != nil {
			return nil, err
		}
	}
	switch tag := n.ShortTag(); tag {
	case "!!null":
		if !slices.Contains([]string{"", "~", "null", "Null", "NULL"}, n.Value) {
			return nil, fmt.Errorf("line %d: a value of the type !!null must be empty", n.Line)
		}
		return &node{line: n.Line, null: true}, nil
	case "!!binary":
		data, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(n.Value), ""))
		if err != nil {
			return nil, fmt.Errorf("line %d: the value of !!binary is not valid base64: %w", n.Line, err)
		}
		out.text = string(data)
	case "!!int", "!!float":
		out.literal = isNumber(n.Value)
	case "!!bool":
		out.text, out.literal = n.Value, n.Value == "true" || n.Value == "false"
	default:
		return out, checkTag(n, "!!str", "!!timestamp", "!!merge")
	}
	return out, nil
}

// checkTag returns an error unless the YAML type of n, such as !!str, is in tags.
func checkTag(n *yaml.Node, tags ...string) error {
	if tag := n.ShortTag(); !slices.Contains(tags, tag) {
		return fmt.Errorf("line %d: unknown type %s; write a text that starts with ! in quotes", n.Line, tag)
	}
	return nil
}
