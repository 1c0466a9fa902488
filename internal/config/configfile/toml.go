package configfile

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// parseTOML parses a TOML file, and returns nil if the file has no content. It detects duplicate
// names itself, because toml.Unmarshal needs quadratic time for this.
func parseTOML(text string) (*node, error) {
	t := tomlTree{lines: newLines(text), root: &node{kind: mapNode, line: 1}, origins: map[*node]tomlOrigin{}, budget: newBudget(text)}
	t.parser.Reset([]byte(text))
	table := t.root
	for t.parser.NextExpression() {
		var err error
		switch e := t.parser.Expression(); e.Kind {
		case unstable.Table:
			table, err = t.header(e.Key(), byHeader)
		case unstable.ArrayTable:
			table, err = t.header(e.Key(), byListHeader)
		case unstable.KeyValue:
			err = t.keyValue(table, e)
		}
		if err != nil {
			return nil, err
		}
	}
	if err := t.parser.Error(); err != nil {
		return nil, t.syntaxError(text, err)
	}
	if len(t.root.children) == 0 {
		return nil, nil
	}
	return t.root, nil
}

// syntaxError adds the line and the probable cause to an error of the parser.
func (t *tomlTree) syntaxError(text string, err error) error {
	var invalid *unstable.ParserError
	if !errors.As(err, &invalid) {
		return err
	}
	// Find the offset of the error in the text. invalid.Highlight is a subslice of the parser's
	// input, so the offset is the difference between the capacities of the two slices.
	offset := min(max(0, cap(t.parser.Data())-cap(invalid.Highlight)), len(text)-1)
	line := t.lines.at(offset)
	rest, _, _ := strings.Cut(text[offset:], "\n")
	if err := checkUnquoted(rest, line); err != nil {
		return err
	}
	return fmt.Errorf("line %d: %s", line, invalid.Message)
}

// tomlOrigin is the syntax that has created a node. It determines which later lines may add values
// to the node.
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
	budget  *budget
}

// names returns the parts of a dotted name.
func (t *tomlTree) names(key unstable.Iterator) (path []*node, err error) {
	for err == nil && key.Next() {
		n := key.Node()
		path = append(path, &node{line: t.lines.at(int(n.Raw.Offset)), text: string(n.Data)})
		err = checkDepth(path[0].line, len(path))
	}
	return path, err
}

// open returns the named TOML table or array in parent, and creates it if necessary.
func (t *tomlTree) open(parent, name *node, origin tomlOrigin, allowed ...tomlOrigin) (*node, error) {
	// Reuse an existing TOML table only if it was defined in one of the allowed ways. For example,
	// an inline table cannot be extended.
	if child := parent.child(name.text); child != nil && slices.Contains(allowed, t.origins[child]) {
		return child, nil
	}
	if err := t.budget.spend(name.line, 0); err != nil {
		return nil, err
	}
	child := &node{kind: mapNode, line: name.line}
	if origin == byListHeader {
		child.kind = listNode
	}
	t.origins[child] = origin
	return child, parent.set(name.text, child)
}

// header returns the map that a TOML header, [table] or [[table]], opens for the following lines.
func (t *tomlTree) header(key unstable.Iterator, origin tomlOrigin) (*node, error) {
	path, err := t.names(key)
	if err != nil {
		return nil, err
	}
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
	if err != nil {
		return nil, err
	}
	n = &node{kind: mapNode, line: last.line}
	list.children = append(list.children, n)
	return n, t.budget.spend(n.line, 0)
}

func (t *tomlTree) keyValue(table *node, e *unstable.Node) error {
	path, err := t.names(e.Key())
	if err != nil {
		return err
	}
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
		out.typed = true
	case unstable.String:
	default: // a number or a date, which the parser does not check completely
		if err := toml.Unmarshal([]byte("v="+out.text), new(map[string]any)); err != nil {
			return nil, fmt.Errorf("line %d: %s", line, strings.TrimPrefix(err.Error(), "toml: "))
		}
		out.typed = n.Kind == unstable.Integer || n.Kind == unstable.Float
	}
	return out, t.budget.spend(line, 0)
}
