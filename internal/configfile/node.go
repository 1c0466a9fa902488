package configfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

type nodeKind uint8

const (
	scalarNode nodeKind = iota
	listNode
	mapNode
)

// maxNodes is the maximum number of values in a file. Aliases in YAML can repeat the same values, so
// a small file can contain more values than fit into memory.
const maxNodes = 1_000_000

var errTooManyNodes = errors.New("the file contains more than 1,000,000 values")

// node is a value in a YAML, JSON or TOML file.
type node struct {
	kind nodeKind
	line int
	// The field text is the value of a scalar. The field literal is true if that value is a JSON
	// number or a JSON boolean. The field null is true if the value is missing; the text is then
	// empty.
	text          string
	literal, null bool
	// children contains the values of a list or map, in file order. names contains the keys of a map,
	// in the same order. index maps each key to its position.
	children []*node
	names    []string
	index    map[string]int
}

func (n *node) child(name string) *node {
	if i, ok := n.index[name]; ok {
		return n.children[i]
	}
	return nil
}

func (n *node) set(name string, child *node) error {
	if first := n.child(name); first != nil {
		return fmt.Errorf("line %d: the name %q exists already, in line %d", child.line, shorten(name), first.line)
	}
	if n.index == nil {
		n.index = map[string]int{}
	}
	n.index[name] = len(n.names)
	n.names, n.children = append(n.names, name), append(n.children, child)
	return nil
}

func (n *node) flattenMap(prefix string, out *collector, budget *int) error {
	for i, name := range n.names {
		if err := n.children[i].flatten(prefix+name, out, budget); err != nil {
			return err
		}
	}
	return nil
}

// flatten adds one entry to out for each leaf of n. A list counts as a single leaf, and its value
// is the list encoded as JSON.
func (n *node) flatten(path string, out *collector, budget *int) error {
	*budget--
	if *budget < 0 {
		return errTooManyNodes
	}
	source := fmt.Sprintf("line %d", n.line)
	switch n.kind {
	case scalarNode:
		return out.add(Entry{Key: path, Value: []byte(n.text), Source: source})
	case listNode:
		var b strings.Builder
		if err := n.writeJSON(&b, budget); err != nil {
			return err
		}
		return out.add(Entry{Key: path, Value: []byte(b.String()), Source: source})
	}
	return n.flattenMap(path+"/", out, budget)
}

func (n *node) writeJSON(b *strings.Builder, budget *int) error {
	*budget--
	if *budget < 0 {
		return errTooManyNodes
	}
	switch {
	case n.null:
		b.WriteString("null")
	case n.literal:
		b.WriteString(n.text)
	case n.kind == scalarNode:
		writeString(b, n.text)
	default:
		brackets := "[]"
		if n.kind == mapNode {
			brackets = "{}"
		}
		b.WriteByte(brackets[0])
		for i, child := range n.children {
			if i > 0 {
				b.WriteByte(',')
			}
			if n.kind == mapNode {
				writeString(b, n.names[i])
				b.WriteByte(':')
			}
			if err := child.writeJSON(b, budget); err != nil {
				return err
			}
		}
		b.WriteByte(brackets[1])
	}
	return nil
}

// writeString writes text as a JSON string.
func writeString(b *strings.Builder, text string) {
	var line strings.Builder
	enc := json.NewEncoder(&line)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(text) // every string has an encoding in JSON
	b.WriteString(strings.TrimSuffix(line.String(), "\n"))
}

func isNumber(text string) bool {
	return text != "" && strings.ContainsRune("-0123456789", rune(text[0])) && json.Valid([]byte(text))
}
