package filter

import (
	"fmt"
	"strings"

	"github.com/expr-lang/expr/ast"
)

// operator calculates the result of a binary operator.
type operator func(r *run, a, b any) any

var operators = map[string]operator{
	"==": func(r *run, a, b any) any { return equal(r, a, b) },
	"!=": func(r *run, a, b any) any { return !equal(r, a, b) },
	"<":  func(_ *run, a, b any) any { order, ok := compare(a, b); return ok && order < 0 },
	"<=": func(_ *run, a, b any) any { order, ok := compare(a, b); return ok && order <= 0 },
	">":  func(_ *run, a, b any) any { order, ok := compare(a, b); return ok && order > 0 },
	">=": func(_ *run, a, b any) any { order, ok := compare(a, b); return ok && order >= 0 },
	"in": func(r *run, a, b any) any {
		if fields, ok := b.(map[string]any); ok {
			name, _ := a.(string)
			_, exists := fields[name]
			return exists
		}
		_, isList := b.([]any)
		return isList && contains(r, b, a)
	},
	"contains":   func(r *run, a, b any) any { return contains(r, a, b) },
	"startsWith": onTexts(strings.HasPrefix),
	"endsWith":   onTexts(strings.HasSuffix),
}

func onTexts(f func(string, string) bool) operator {
	return func(_ *run, a, b any) any {
		x, ok1 := a.(string)
		y, ok2 := b.(string)
		return ok1 && ok2 && f(x, y)
	}
}

func (c *compiler) binary(n *ast.BinaryNode) (term, error) {
	switch n.Operator {
	case "&&", "and", "||", "or":
		return c.logical(n)
	case "matches":
		return c.matches(n)
	}
	t, err := c.nodes(n.Left, n.Right)
	if err != nil {
		return term{}, err
	}
	a, b := t[0], t[1]
	if f, ok := operators[n.Operator]; ok {
		err := checkOperands(n, a.kind, b.kind)
		return term{eval: func(r *run) any { return f(r, r.eval(a), r.eval(b)) }, kind: boolKind}, err
	}
	switch n.Operator {
	case "??":
		return term{eval: func(r *run) any {
			if v := r.eval(a); v != nil {
				return v
			}
			return r.eval(b)
		}}, nil
	case "+", "-", "*", "/", "%":
		for i, side := range []ast.Node{n.Left, n.Right} {
			if k := t[i].kind; k != anyKind && k != numberKind {
				return term{}, nodeError{side, fmt.Sprintf("the operator %s requires numbers", n.Operator)}
			}
		}
		return term{eval: func(r *run) any { return arithmetic(n.Operator, r.eval(a), r.eval(b)) }, kind: numberKind}, nil
	}
	return term{}, nodeError{n, fmt.Sprintf("the operator %s is not supported in filters", n.Operator)}
}

// checkOperands returns an error for comparisons that are never true.
func checkOperands(n *ast.BinaryNode, a, b kind) error {
	switch n.Operator {
	case "in":
		if b != anyKind && b != listKind {
			return nodeError{n.Right, `in requires a list, such as role in ["web", "api"]`}
		}
	case "contains":
		if a != anyKind && a != textKind && a != listKind {
			return nodeError{n.Left, "contains requires a text or a list on its left side"}
		}
	case "startsWith", "endsWith":
		if a != anyKind && a != textKind || b != anyKind && b != textKind {
			return nodeError{n, n.Operator + " requires texts"}
		}
	default:
		comparable := a == b || a == anyKind || b == anyKind || a == nilKind || b == nilKind
		if !comparable {
			return nodeError{n, fmt.Sprintf("%s cannot be compared with %s", nameOf(a), nameOf(b))}
		}
	}
	return nil
}

func nameOf(k kind) string {
	if k == boolKind {
		return "a condition"
	}
	return kindNames[k]
}

func (c *compiler) logical(n *ast.BinaryNode) (term, error) {
	a, err := c.condition(n.Left)
	if err != nil {
		return term{}, err
	}
	b, err := c.condition(n.Right)
	stop := n.Operator == "||" || n.Operator == "or" // if a has this value, it is the result, and b is not evaluated
	return term{kind: boolKind, eval: func(r *run) any {
		if (r.eval(a) == true) == stop {
			return stop
		}
		return r.eval(b) == true
	}}, err
}
