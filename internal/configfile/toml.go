package configfile

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// parseTOML returns nil for a file without content. It has its own check for duplicate names,
// because the check in toml.Unmarshal needs quadratic time.
func parseTOML(text string) (*node, error) {
	t := tomlTree{lines: newLines(text), root: &node{kind: mapNode, line: 1}, origins: map[*node]tomlOrigin{}}
	t.parser.Reset([]byte(text))
	table := t.root
	for t.parser.NextExpression() {
		var err error
		switch e := t.parser.Expression(); e.Kind {
		case unstable.Table:
			table, err = t.header(t.names(e.Key()), byHeader)
		case unstable.ArrayTable:
			table, err = t.header(t.names(e.Key()), byListHeader)
		case unstable.KeyValue:
			err = t.keyValue(table, e)
		}
		if err != nil {
			return nil, err
		}
	}
	if err := t.parser.Error(); err != nil { // only the error of Unmarshal contains the line
		return nil, tomlError(text, cmp.Or(toml.Unmarshal([]byte(text), new(map[string]any)), err))
	}
	if len(t.root.children) == 0 {
		return nil, nil
	}
	return t.root, nil
}

func tomlError(text string, err error) error {
	var invalid *toml.DecodeError
	if !errors.As(err, &invalid) {
		return err
	}
	line, column := invalid.Position()
	message := strings.TrimPrefix(invalid.Error(), "toml: ")
	if all := strings.Split(text, "\n"); line >= 1 && line <= len(all) {
		rest := all[line-1][min(max(0, column-1), len(all[line-1])):]
		if err := checkUnquoted(rest, line); err != nil {
			return err
		}
	}
	return fmt.Errorf("line %d: %s", line, message)
}

// tomlOrigin is the syntax that has created a node. It determines which later lines may add values to the node.
// Source: TOML 1.0, sections "Table" and "Array of Tables".
type tomlOrigin uint8

const (
	byValue      tomlOrigin = iota // a in a = {}; no line may add values
	byLongHeader                   // a in [a.b]; the header [a] may follow
	byHeader                       // a in [a]
	byListHeader                   // a in [[a]]
	byDottedName                   // a in a.b = 1
)

// tomlTree converts a TOML file to nodes.
type tomlTree struct {
	parser  unstable.Parser
	lines   lines
	root    *node
	origins map[*node]tomlOrigin
}

// names returns the parts of a dotted name.
func (t *tomlTree) names(key unstable.Iterator) (path []*node) {
	for key.Next() {
		n := key.Node()
		path = append(path, &node{line: t.lines.at(int(n.Raw.Offset)), text: string(n.Data)})
	}
	return path
}

// open returns the child of parent that has the given name. The child is a map or a list. If it
// does not exist, open creates it with the given [tomlOrigin]. If it exists, its origin must be one
// of the allowed origins.
func (t *tomlTree) open(parent, name *node, origin tomlOrigin, allowed ...tomlOrigin) (*node, error) {
	if child := parent.child(name.text); child != nil && slices.Contains(allowed, t.origins[child]) {
		return child, nil
	}
	child := &node{kind: mapNode, line: name.line}
	if origin == byListHeader {
		child.kind = listNode
	}
	t.origins[child] = origin
	return child, parent.set(name.text, child)
}

// header returns the map that a TOML header, [table] or [[table]], opens for the following lines.
func (t *tomlTree) header(path []*node, origin tomlOrigin) (n *node, err error) {
	n, last := t.root, path[len(path)-1]
	for _, name := range path[:len(path)-1] {
		if n, err = t.open(n, name, byLongHeader, byLongHeader, byHeader, byListHeader, byDottedName); err != nil {
			return nil, err
		}
		if n.kind == listNode {
			n = n.children[len(n.children)-1]
		}
	}
	if origin == byHeader {
		n, err = t.open(n, last, byHeader, byLongHeader)
		t.origins[n] = byHeader
		return n, err
	}
	list, err := t.open(n, last, byListHeader, byListHeader)
	n = &node{kind: mapNode, line: last.line}
	list.children = append(list.children, n)
	return n, err
}

func (t *tomlTree) keyValue(table *node, e *unstable.Node) (err error) {
	path := t.names(e.Key())
	last := path[len(path)-1]
	for _, name := range path[:len(path)-1] {
		if table, err = t.open(table, name, byDottedName, byDottedName); err != nil {
			return err
		}
	}
	value, err := t.value(e.Value(), last.line)
	if err != nil {
		return err
	}
	return table.set(last.text, value)
}

// value converts a TOML value to a node. Numbers and dates keep their original text.
func (t *tomlTree) value(n *unstable.Node, line int) (*node, error) {
	out := &node{line: line, text: string(n.Data)}
	switch n.Kind {
	case unstable.Array:
		out.kind, out.text = listNode, ""
		for items := n.Children(); items.Next(); {
			if item := items.Node(); item.Kind != unstable.Comment {
				child, err := t.value(item, line)
				if err != nil {
					return nil, err
				}
				out.children = append(out.children, child)
			}
		}
	case unstable.InlineTable:
		out.kind, out.text = mapNode, ""
		for pairs := n.Children(); pairs.Next(); {
			if pair := pairs.Node(); pair.Kind == unstable.KeyValue {
				if err := t.keyValue(out, pair); err != nil {
					return nil, err
				}
			}
		}
	case unstable.Bool:
		out.literal = true
	case unstable.String:
	default: // a number or a date, which the parser does not check completely
		if err := toml.Unmarshal([]byte("v="+out.text), new(map[string]any)); err != nil {
			return nil, fmt.Errorf("line %d: %s", line, strings.TrimPrefix(err.Error(), "toml: "))
		}
		out.literal = isNumber(out.text)
	}
	return out, nil
}
