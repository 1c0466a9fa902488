package configfile

import (
	"encoding/json"
	"fmt"
	"math/big"
	"strings"
	"unicode/utf8"
)

type nodeKind uint8

const (
	scalarNode nodeKind = iota
	listNode
	mapNode
)

// node is a value in a YAML, JSON or TOML file. A YAML alias (*name) uses the same child nodes as
// the value that it refers to.
type node struct {
	kind nodeKind
	line int
	// text is the value of a scalar.
	text string
	// typed is true if the value of this node is a number or a boolean, and not a string.
	typed bool
	// null is true if the value is missing; text is then empty.
	null bool
	// This is the character that has probably made a YAML value empty by mistake, or 0. For
	// example, the '#' in "color: #fff" starts a comment.
	swallowed byte
	// children contains the values of a list or map, in file order. names contains the keys of a
	// map, in the same order. index maps each key to its position.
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
		return &duplicateError{name: shorten(name), line: child.line, firstLine: first.line}
	}
	if n.index == nil {
		n.index = map[string]int{}
	}
	n.index[name] = len(n.names)
	n.names, n.children = append(n.names, name), append(n.children, child)
	return nil
}

// walk calls visit for n and all values in it.
func (n *node) walk(visit func(*node)) {
	visit(n)
	for _, child := range n.children {
		child.walk(visit)
	}
}

// duplicateError means that a map contains a name twice.
type duplicateError struct {
	name            string
	line, firstLine int
}

func (e *duplicateError) Error() string {
	return fmt.Sprintf("line %d: the name %q exists already, in line %d", e.line, e.name, e.firstLine)
}

func (n *node) flattenMap(parent *Path, prefix, outlinePrefix []byte, out *collector) error {
	for i, name := range n.names {
		path, outline := append(prefix, name...), append(outlinePrefix, outlineOf(name)...)
		if err := n.children[i].flatten(&Path{parent, name}, path, outline, out); err != nil {
			return err
		}
		prefix, outlinePrefix = path[:len(prefix)], outline[:len(outlinePrefix)] // the next name reuses the memory
	}
	return nil
}

// flatten adds one entry to out for each leaf of n. A list counts as a single leaf, and its value
// is the list encoded as JSON.
func (n *node) flatten(at *Path, path, outline []byte, out *collector) error {
	n.warnOfSlash(at, out)
	value := n.text
	switch {
	case n.kind == mapNode && len(n.children) == 0:
		out.EmptyMaps = append(out.EmptyMaps, at)
		if len(out.EmptyMaps) == 1 {
			out.firstEmpty = fmt.Sprintf("line %d: the map %q", n.line, path)
		}
		return nil
	case n.kind == mapNode:
		return n.flattenMap(at, append(path, '/'), append(outline, '/'), out)
	case n.kind == listNode:
		var b strings.Builder
		if err := n.writeJSON(&b, ":"); err != nil {
			return err
		}
		value = b.String()
	}
	e := Entry{Key: string(path), Value: []byte(value), Source: fmt.Sprintf("line %d", n.line), Null: n.null, List: n.kind == listNode}
	e.Path, e.Text = at, n.kind == scalarNode && !n.typed && !n.null
	n.warnOfChanges(e.Key, out)
	return out.add(e.withOutline(string(outline)))
}

// warnOfSlash warns of the first nested name with a slash. At the top level, such a name is the
// usual way to write a key.
func (n *node) warnOfSlash(at *Path, out *collector) {
	if at == nil || at.parent == nil || !strings.Contains(at.name, "/") || out.splitsName {
		return
	}
	out.splitsName = true
	kind := "value"
	if n.kind == mapNode {
		kind = "map"
	}
	out.warn(n.line, "the name of the %s %q has a slash, so a program that nests the keys finds several levels; a list keeps such names",
		kind, shorten(at.name))
}

// warnOfChanges warns about values in n that will be stored differently than the file's author
// probably intended. For example, YAML reads "{port:80}" as a name without a value. It also checks
// nested values.
func (n *node) warnOfChanges(key string, out *collector) {
	if n.swallowed == ':' {
		out.warn(n.line, "a name with a colon has no value in %q; if the value follows the colon, write a space before it", key)
	} else if n.swallowed != 0 {
		out.warnOfSyntax(n.line, key, n.swallowed)
	}
	if len(n.children) > 0 {
		key = shorten(key) // the key can be repeated in one warning per value of the list
	}
	for _, child := range n.children {
		if child.typed && jsonLiteral(child.text) == "" {
			out.warn(child.line, "the list %q stores a number as text, because JSON has no such number; write it in quotes, or as a decimal number",
				key)
		}
		child.warnOfChanges(key, out)
	}
}

// writeJSON writes n as JSON in one line. The argument colon is the separator between each name and
// its value.
func (n *node) writeJSON(b *strings.Builder, colon string) error {
	switch {
	case n.null:
		b.WriteString("null")
	case n.typed && jsonLiteral(n.text) != "":
		b.WriteString(jsonLiteral(n.text))
	case n.kind == scalarNode:
		return writeString(b, n.text, n.line)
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
				if err := writeString(b, n.names[i], child.line); err != nil {
					return err
				}
				b.WriteString(colon)
			}
			if err := child.writeJSON(b, colon); err != nil {
				return err
			}
		}
		b.WriteByte(brackets[1])
	}
	return nil
}

// writeString writes text as a JSON string.
func writeString(b *strings.Builder, text string, line int) error {
	if !utf8.ValidString(text) {
		return fmt.Errorf("line %d: a list is stored as JSON, which cannot contain binary data; remove !!binary to store the base64 text", line)
	}
	var encoded strings.Builder
	enc := json.NewEncoder(&encoded)
	enc.SetEscapeHTML(false)
	err := enc.Encode(text)
	b.WriteString(strings.TrimSuffix(encoded.String(), "\n"))
	return err
}

func isNumber(text string) bool {
	return text != "" && strings.ContainsRune("-0123456789", rune(text[0])) && json.Valid([]byte(text))
}

// jsonLiteral returns a number or boolean of YAML or TOML in the syntax of JSON, with all its
// digits. It returns "" for infinity, for NaN, and for a number such as 0644, which is octal in
// YAML 1.1 and decimal in YAML 1.2.
func jsonLiteral(text string) string {
	if isNumber(text) {
		return text
	}
	text = strings.ToLower(strings.TrimPrefix(strings.ReplaceAll(text, "_", ""), "+"))
	if strings.ContainsAny(text, "xob") && len(text) < 100 {
		if n, ok := new(big.Int).SetString(text, 0); ok {
			return n.String()
		}
	}
	if whole, fraction, found := strings.Cut(text, "."); found {
		if whole == "" || whole == "-" {
			whole += "0"
		}
		if fraction == "" || fraction[0] == 'e' {
			fraction = "0" + fraction
		}
		text = whole + "." + fraction
	}
	if text == "true" || text == "false" || isNumber(text) {
		return text
	}
	return ""
}
