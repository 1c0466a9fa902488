package configfile

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// parseYAML returns nil for a file without content.
func parseYAML(text string) (*node, error) {
	dec := yaml.NewDecoder(strings.NewReader(text))
	var document, second yaml.Node
	if err := dec.Decode(&document); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		return nil, yamlError(text, err)
	}
	if err := dec.Decode(&second); err == nil {
		return nil, fmt.Errorf("line %d: a second document starts here; write each document to its own file", second.Line)
	} else if !errors.Is(err, io.EOF) {
		return nil, yamlError(text, err)
	}
	budget := maxNodes
	root, err := convertYAML(&document, &budget)
	if err != nil || root.null {
		return nil, err
	}
	return root, nil
}

var yamlLine = regexp.MustCompile(`^yaml: (?:line (\d+): )?`)

// yamlError rewrites an error of the YAML library and removes the library's name from it. The line
// number in such an error is not reliable: the library omits it for line 1, and sometimes reports
// the next line.
func yamlError(text string, err error) error {
	message := err.Error()
	prefix := yamlLine.FindStringSubmatch(message)
	if prefix == nil {
		return err
	}
	number, _ := strconv.Atoi(prefix[1]) // 0 without a line
	number = max(1, number)
	all := strings.Split(text, "\n")
	for n := min(number, len(all)); n >= max(1, number-1); n-- {
		line := all[n-1]
		if indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]; strings.Contains(indent, "\t") {
			return fmt.Errorf("line %d: the line starts with a tab; use spaces for the indentation", n)
		}
		if i := strings.IndexFunc(line, invisible); i >= 0 {
			r, _ := utf8.DecodeRuneInString(line[i:])
			return fmt.Errorf("line %d: the line contains the invisible character %U; type a space instead", n, r)
		}
	}
	return fmt.Errorf("line %d: %s", number, message[len(prefix[0]):])
}

func convertYAML(n *yaml.Node, budget *int) (*node, error) {
	*budget--
	if *budget < 0 {
		return nil, errTooManyNodes
	}
	switch n.Kind {
	case yaml.DocumentNode:
		return convertYAML(n.Content[0], budget)
	case yaml.AliasNode:
		return convertYAML(n.Alias, budget)
	case yaml.ScalarNode:
		return yamlScalar(n)
	case yaml.SequenceNode:
		out := &node{kind: listNode, line: n.Line}
		for _, item := range n.Content {
			child, err := convertYAML(item, budget)
			if err != nil {
				return nil, err
			}
			out.children = append(out.children, child)
		}
		return out, checkTag(n, "!!seq")
	}
	return yamlMap(n, budget)
}

func yamlMap(n *yaml.Node, budget *int) (*node, error) {
	if err := checkTag(n, "!!map"); err != nil {
		return nil, err
	}
	out := &node{kind: mapNode, line: n.Line}
	var merged []*node
	for i := 0; i+1 < len(n.Content); i += 2 {
		child, err := convertYAML(n.Content[i+1], budget)
		if err != nil {
			return nil, err
		}
		if n.Content[i].ShortTag() == "!!merge" {
			if merged, err = appendMerged(merged, child, n.Content[i].Line); err != nil {
				return nil, err
			}
			continue
		}
		name, err := convertYAML(n.Content[i], budget)
		switch {
		case err != nil:
			return nil, err
		case name.kind != scalarNode:
			return nil, fmt.Errorf("line %d: a name must be a text, not a list or map", name.line)
		}
		child.line = max(child.line, name.line)
		if err := out.set(name.text, child); err != nil {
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

// appendMerged appends the maps of a merge key (<<), whose value is a map or a list of maps.
func appendMerged(merged []*node, value *node, line int) ([]*node, error) {
	maps := []*node{value}
	if value.kind == listNode {
		maps = value.children
	}
	for _, m := range maps {
		if m.kind != mapNode {
			return nil, fmt.Errorf("line %d: the value of << must be a map", line)
		}
		merged = append(merged, m)
	}
	return merged, nil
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
	tag := n.ShortTag()
	for _, t := range tags {
		if tag == t {
			return nil
		}
	}
	return fmt.Errorf("line %d: unknown type %s", n.Line, tag)
}
