package configfile

import (
	"encoding/base64"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

func parseYAML(text string) ([]tree, error) {
	documents, err := yamlDocuments(text)
	if err != nil {
		return nil, err
	}
	return yamlTrees(text, documents)
}

// ReadYAML parses text into YAML nodes, one per document. Likely mistakes only cause warnings. An
// example is "password: &secret", where YAML sees an anchor and an empty value.
func ReadYAML(text string) (documents []*yaml.Node, warnings []string, err error) {
	if documents, err = yamlDocuments(text); err != nil {
		return nil, nil, err
	}
	trees, err := yamlTrees(text, documents)
	if err != nil {
		return documents, []string{err.Error()}, nil
	}
	var out collector
	b := newBudget(text)
	for _, t := range trees {
		if err := b.measure(t.root, -1, 0); err != nil {
			return nil, nil, err
		}
		t.root.walk(func(n *node) {
			if n.swallowed != 0 {
				out.warn(n.line, "YAML reads %c as syntax, so the value is empty; write the text in quotes", n.swallowed)
			}
		})
	}
	return documents, out.Warnings, nil
}

func yamlTrees(text string, documents []*yaml.Node) (trees []tree, _ error) {
	if err := checkSeparators(text, documents); err != nil {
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

// yamlTree converts the syntax tree of the YAML library to this package's type [node]. A value with
// a YAML anchor (&name) is converted once and then reused.
type yamlTree struct {
	// budget limits the total size of the map keys. YAML aliases and merge keys can repeat them
	// many times.
	budget *budget
	// anchors caches the converted form of each YAML node that has an anchor (&name). The entry is
	// nil while the node is still being converted.
	anchors map[*yaml.Node]*node
}

// swallowedSyntax helps to detect an invisible character, such as a non-breaking space, after "-"
// or "name:". Such a line looks like a list item or a map entry, but YAML reads it as a string.
var swallowedSyntax = regexp.MustCompile(`^(?:-|[\w./-]+:)([^\x00-\x7f])`)

// block converts a YAML value that may be a map or a list. It also rejects one mistake: an
// invisible character in place of the space after "-" or "name:". YAML would silently read such a
// list or map as a string.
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
	if err := checkFlowColons(n); err != nil {
		return nil, err
	}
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
		child.swallowed = swallowed(item, "")
		out.children = append(out.children, child)
	}
	return out, checkTag(n, "!!seq")
}

// checkFlowColons rejects colons inside [] and {} that the YAML library reads differently than YAML
// 1.2 does.
func checkFlowColons(n *yaml.Node) error {
	if n.Style&yaml.FlowStyle == 0 {
		return nil
	}
	for i, child := range n.Content {
		isName := n.Kind == yaml.MappingNode && i%2 == 0
		// Reject an empty, unquoted map key. The YAML library produces one for [&a :b], which YAML
		// 1.2 reads as a list with the string ":b".
		if isName && isPlain(child) && child.Value == "" {
			return fmt.Errorf("line %d: the name is empty; write a text that starts with a colon in quotes", child.Line)
		}
		hasValue := isName && !isOmitted(n.Content[i+1])
		// In [a:, b] and {a:}, YAML 1.2 sees the map key "a", but the library sees the string "a:".
		if isPlain(child) && strings.HasSuffix(child.Value, ":") && !hasValue {
			return fmt.Errorf("line %d: a word with a colon can be a text or a name without a value; write it in quotes, or a space after the colon",
				child.Line)
		}
	}
	return nil
}

// isPlain reports whether n is a scalar without quotes, and not a block that starts with | or >.
func isPlain(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Style&^yaml.TaggedStyle == 0 }

func (t *yamlTree) mapping(n *yaml.Node) (*node, error) {
	if err := checkTag(n, "!!map"); err != nil {
		return nil, err
	}
	out := &node{kind: mapNode, line: n.Line}
	var merged []mergedMap
	for pair := range slices.Chunk(n.Content, 2) {
		name, child, err := t.pair(pair[0], pair[1])
		if err != nil {
			return nil, err
		}
		if n.Style&yaml.FlowStyle != 0 && isPlain(pair[0]) && strings.Contains(name, ":") && isOmitted(pair[1]) {
			child.swallowed = ':'
		}
		if pair[0].ShortTag() == "!!merge" {
			merged, err = t.appendMerged(merged, pair[0], child)
		} else {
			err = out.set(name, child)
		}
		if err != nil {
			return nil, err
		}
	}
	return out, addMerged(out, merged)
}

// mergedMap is a map in the value of a merge key (<<).
type mergedMap struct {
	*node
	key *yaml.Node
}

// addMerged implements YAML merge keys (<<): it copies the entries that the target map lacks. In
// <<: [*a, *b], the first map wins (yaml.org/type/merge.html).
func addMerged(out *node, merged []mergedMap) error {
	origins := map[string]*yaml.Node{}
	for _, m := range merged {
		for i, name := range m.names {
			first, value, origin := out.child(name), m.children[i], origins[name]
			switch {
			case first == nil:
				origins[name] = m.key
				_ = out.set(name, value) // the name does not exist yet
			case origin == nil || origin == m.key || first == value:
			case first.kind != scalarNode || value.kind != scalarNode || first.text != value.text:
				// Two separate merge keys give this name different values. YAML libraries disagree
				// about which one wins.
				return fmt.Errorf("line %d: the << in line %d also sets %q; write <<: [*a, *b], in which the first map wins",
					m.key.Line, origin.Line, shorten(name))
			}
		}
	}
	return nil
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
	case name.null: // as names of a map, null and ~ are ordinary texts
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
	child.swallowed = swallowed(value, key.LineComment)
	return name.text, child, t.budget.spend(name.line, len(name.text))
}

// swallowed returns the character that has probably made a YAML value empty by mistake, or 0. For
// example, it returns '&' for "password: &secret", where YAML sees only an anchor.
func swallowed(value *yaml.Node, keyComment string) byte {
	switch {
	case value.Kind != yaml.ScalarNode || value.Value != "":
		return 0
	case value.Style&yaml.FoldedStyle != 0:
		return '>'
	case !isOmitted(value):
		return 0
	case value.Anchor != "":
		return '&'
	case looksLikeValue(keyComment), looksLikeValue(value.LineComment):
		return '#'
	}
	return 0
}

// appendMerged appends the maps of a merge key (<<), whose value is a map or a list of maps.
func (t *yamlTree) appendMerged(merged []mergedMap, key *yaml.Node, value *node) ([]mergedMap, error) {
	maps := []*node{value}
	if value.kind == listNode {
		maps = value.children
	}
	for _, m := range maps {
		if m.kind != mapNode {
			return nil, fmt.Errorf("line %d: the value of << must be a map", value.line)
		}
		for _, name := range append([]string{"<<"}, m.names...) { // also count "<<", so that an empty map has a cost too
			if err := t.budget.spend(value.line, len(name)); err != nil {
				return nil, err
			}
		}
		merged = append(merged, mergedMap{m, key})
	}
	return merged, nil
}

// yamlScalar converts a YAML scalar to a node that keeps the text as written. For example, "no",
// "0x10" and "1e3" stay unchanged, although other YAML libraries could convert them to a boolean or
// a number.
func yamlScalar(n *yaml.Node) (*node, error) {
	out := &node{line: n.Line, text: n.Value}
	if isPlain(n) {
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
	case "!!int", "!!float", "!!bool":
		out.typed = true
	default:
		out.typed = n.Style == 0 && isNumber(n.Value) // the library treats a number such as 1e999 as text
		return out, checkTag(n, "!!str", "!!timestamp", "!!merge")
	}
	return out, nil
}

// checkTag returns an error unless the YAML type of n, such as !!str, is in tags.
func checkTag(n *yaml.Node, tags ...string) error {
	if !slices.Contains(tags, n.ShortTag()) {
		return fmt.Errorf("line %d: unknown type; write a text that starts with ! in quotes", n.Line)
	}
	return nil
}
