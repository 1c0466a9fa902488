package filter

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/parser"
)

// term is a compiled part of an expression.
type term struct {
	// eval is called only by [run.eval], which enforces the limits.
	eval func(*run) any
	// kind is the type of the result, if it is known.
	kind kind
}

// kind is the type of a value in an expression.
type kind int

const (
	anyKind kind = iota
	boolKind
	numberKind
	textKind
	listKind
	nilKind
)

var kindNames = map[kind]string{numberKind: "a number", textKind: "a text", listKind: "a list", nilKind: "nil"}

// Approximate memory use of a filter in bytes.
const (
	filterBytes         = 512
	bytesPerCharacter   = 48 // of the expression; this includes one node
	bytesPerNode        = 72 // for each further node
	bytesPerInstruction = 96 // of a compiled regular expression
)

type compiler struct {
	filter  *program
	depth   int // number of enclosing functions with a condition, such as any
	visited int // number of nodes so far
	// These are totals for all regular expressions compiled so far: their number of instructions,
	// and the cost of parsing their character classes.
	instructions, classCost int
}

// Compile returns the filter for an expression. The error for an invalid expression contains the
// position (in characters, from 1) and advice for a correction.
func Compile(expression string) (*Filter, error) {
	if len(expression) > MaxLength {
		return nil, invalid("it has %d bytes; the limit is %d", len(expression), MaxLength)
	}
	if strings.TrimSpace(expression) == "" {
		return nil, invalid(`it is empty; write a condition such as role == "web"`)
	}
	tree, err := parser.Parse(expression)
	if err != nil {
		return nil, syntaxError(expression, err)
	}
	c := compiler{filter: &program{source: expression, bytes: filterBytes + bytesPerCharacter*int64(len(expression))}}
	condition, err := c.condition(tree.Node)
	if err != nil {
		return nil, positionError(expression, err)
	}
	c.filter.condition = condition
	c.filter.bytes += bytesPerNode * int64(max(0, c.visited-len(expression)))
	return &Filter{program: c.filter}, nil
}

func (c *compiler) condition(n ast.Node) (term, error) {
	t, err := c.node(n)
	if err == nil && t.kind != anyKind && t.kind != boolKind {
		err = nodeError{n, fmt.Sprintf(`%s is not a condition; compare it, for example with ==`, kindNames[t.kind])}
	}
	return t, err
}

func constant(v any, k kind) term {
	return term{eval: func(*run) any { return v }, kind: k}
}

func (c *compiler) node(n ast.Node) (term, error) {
	c.visited++
	if c.visited > maxNodes {
		return term{}, invalid("it is too complex, with more than %d operands and operators; "+
			"use fewer levels of ?: and of chains such as a < b < c, which repeat an operand", maxNodes)
	}
	switch n := n.(type) {
	case *ast.NilNode:
		return constant(nil, nilKind), nil
	case *ast.BoolNode:
		return constant(n.Value, boolKind), nil
	case *ast.IntegerNode:
		return constant(int64(n.Value), numberKind), nil
	case *ast.FloatNode:
		return constant(n.Value, numberKind), nil
	case *ast.StringNode:
		return constant(n.Value, textKind), nil
	case *ast.ArrayNode:
		return c.list(n)
	case *ast.IdentifierNode:
		return c.name(n), nil
	case *ast.PointerNode:
		if n.Name != "" {
			return term{}, nodeError{n, "#" + n.Name + " is not supported; # is the current element"}
		}
		depth := c.depth - 1
		return term{eval: func(r *run) any { return r.elements[depth] }}, nil
	case *ast.ChainNode:
		return c.node(n.Node)
	case *ast.MemberNode:
		return c.member(n)
	case *ast.UnaryNode:
		return c.unary(n)
	case *ast.BinaryNode:
		return c.binary(n)
	case *ast.ConditionalNode:
		return c.conditional(n)
	case *ast.BuiltinNode:
		return c.call(n, n.Name, n.Arguments)
	case *ast.CallNode:
		name, _ := n.Callee.(*ast.IdentifierNode)
		if name == nil {
			return term{}, nodeError{n, "methods are not supported"}
		}
		return c.call(n, name.Value, n.Arguments)
	}
	return term{}, nodeError{n, "this syntax is not supported in filters"}
}

func (c *compiler) nodes(list ...ast.Node) (terms []term, err error) {
	for _, n := range list {
		t, err := c.node(n)
		if err != nil {
			return nil, err
		}
		terms = append(terms, t)
	}
	return terms, nil
}

func (c *compiler) list(n *ast.ArrayNode) (term, error) {
	elements, err := c.nodes(n.Nodes...)
	return term{kind: listKind, eval: func(r *run) any {
		out := make([]any, len(elements))
		for i := range elements {
			out[i] = r.eval(elements[i])
		}
		return out
	}}, err
}

// names contains the predefined identifiers of a filter expression.
var names = map[string]term{
	"null":            {eval: func(*run) any { return nil }, kind: nilKind},
	"key":             {eval: func(r *run) any { return r.keyText.of(r.key.Key) }, kind: textKind},
	"raw":             {eval: func(r *run) any { return r.valueText.of(r.key.Value) }, kind: textKind},
	"value":           {eval: func(r *run) any { return r.value() }},
	"version":         {eval: func(r *run) any { return r.key.Version }, kind: numberKind},
	"create_revision": {eval: func(r *run) any { return int64(r.key.CreateRevision) }, kind: numberKind},
	"mod_revision":    {eval: func(r *run) any { return int64(r.key.ModRevision) }, kind: numberKind},
	"lease": {eval: func(r *run) any {
		if r.key.Lease == 0 {
			return nil
		}
		return r.key.Lease.String()
	}, kind: textKind},
}

// name compiles an identifier in a filter expression. Some identifiers are predefined, such as
// "key" and "value". Any other one refers to a field of the JSON value.
func (c *compiler) name(n *ast.IdentifierNode) term {
	f := c.filter
	f.usesValue = f.usesValue || n.Value == "raw" || n.Value == "value"
	if t, ok := names[n.Value]; ok {
		return t
	}
	f.usesValue = true
	i := slices.Index(f.fields, n.Value)
	if i < 0 {
		i = len(f.fields)
		f.fields = append(f.fields, n.Value)
	}
	return term{eval: func(r *run) any { return r.field(i) }}
}

func (c *compiler) member(n *ast.MemberNode) (term, error) {
	t, err := c.nodes(n.Node, n.Property)
	if err != nil {
		return term{}, err
	}
	of, property := t[0], t[1]
	return term{eval: func(r *run) any { return member(r, r.eval(of), r.eval(property)) }}, nil
}

func (c *compiler) unary(n *ast.UnaryNode) (term, error) {
	if n.Operator == "!" || n.Operator == "not" {
		t, err := c.condition(n.Node)
		return term{eval: func(r *run) any { return r.eval(t) != true }, kind: boolKind}, err
	}
	t, err := c.node(n.Node)
	if err == nil && t.kind != anyKind && t.kind != numberKind {
		err = nodeError{n, fmt.Sprintf("%s requires a number", n.Operator)}
	}
	negative := n.Operator == "-"
	return term{kind: numberKind, eval: func(r *run) any {
		switch v := r.eval(t).(type) {
		case int64:
			if negative && v == math.MinInt64 {
				return uint64(1 << 63)
			}
			if negative {
				return -v
			}
			return v
		default:
			if negative {
				return arithmetic("-", 0.0, v)
			}
			return arithmetic("+", 0.0, v)
		}
	}}, err
}

func (c *compiler) conditional(n *ast.ConditionalNode) (term, error) {
	condition, err := c.condition(n.Cond)
	if err != nil {
		return term{}, err
	}
	t, err := c.nodes(n.Exp1, n.Exp2)
	if err != nil {
		return term{}, err
	}
	return term{eval: func(r *run) any {
		if r.eval(condition) == true {
			return r.eval(t[0])
		}
		return r.eval(t[1])
	}}, nil
}
