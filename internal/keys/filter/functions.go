package filter

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/expr-lang/expr/ast"
)

// loops lists the filter functions that evaluate a condition for each element of a list.
var loops = []string{"all", "any", "count", "none"}

// functions contains the filter functions that have one argument.
var functions = map[string]struct {
	f      func(r *run, v any) any
	result kind
}{
	"float": {number, numberKind},
	"int":   {number, numberKind},
	"len": {func(_ *run, v any) any {
		switch v := v.(type) {
		case string:
			return int64(utf8.RuneCountInString(v))
		case []any:
			return int64(len(v))
		case map[string]any:
			return int64(len(v))
		}
		return nil
	}, numberKind},
	"lower": {letters(strings.ToLower), textKind},
	"upper": {letters(strings.ToUpper), textKind},
}

// number converts a text to a number. The result is nil if the text is not a number in JSON.
func number(r *run, v any) any {
	if text, ok := v.(string); ok {
		text = strings.Trim(text, " \t\r\n")
		if text == "" || !strings.Contains("-0123456789", text[:1]) || !r.convert(text) {
			return nil // in particular, do not decode a long list
		}
		v, _ = decode([]byte(text))
	}
	switch v.(type) {
	case int64, uint64, float64:
		return v
	}
	return nil
}

func letters(f func(string) string) func(*run, any) any {
	return func(r *run, v any) any {
		text, ok := v.(string)
		if !ok || !r.convert(text) {
			return nil
		}
		return f(text)
	}
}

// call compiles a call of a function.
func (c *compiler) call(n ast.Node, name string, arguments []ast.Node) (term, error) {
	if slices.Contains(loops, name) {
		return c.loop(n, name, arguments)
	}
	f, ok := functions[name]
	if !ok {
		return term{}, nodeError{n, unknownFunction(name)}
	}
	if len(arguments) != 1 {
		return term{}, nodeError{n, fmt.Sprintf("%s requires one argument", name)}
	}
	t, err := c.node(arguments[0])
	return term{eval: func(r *run) any { return f.f(r, r.eval(t)) }, kind: f.result}, err
}

func unknownFunction(name string) string {
	known := slices.Clone(loops)
	for f := range functions { // the order does not matter: the list is sorted below
		known = append(known, f)
	}
	slices.Sort(known)
	text := fmt.Sprintf("unknown function %s", name)
	if near := closest(name, known); near != "" {
		return fmt.Sprintf("%s; the closest name is %s", text, near)
	}
	return text + "; the functions are " + strings.Join(known, ", ")
}

// loop compiles a call of the filter function "any", "all", "none" or "count". If the first
// argument of the call is not a list, "count" returns 0 and the other functions return false.
func (c *compiler) loop(n ast.Node, name string, arguments []ast.Node) (term, error) {
	if len(arguments) != 2 {
		return term{}, nodeError{n, fmt.Sprintf("%s requires a list and a condition, such as %s(tags, # == \"a\")", name, name)}
	}
	list, err := c.node(arguments[0])
	if err != nil {
		return term{}, err
	}
	predicate, ok := arguments[1].(*ast.PredicateNode)
	if !ok {
		return term{}, nodeError{n, name + " requires a condition"}
	}
	c.depth++
	depth := c.depth
	condition, err := c.condition(predicate.Node)
	c.depth--
	if err != nil {
		return term{}, err
	}
	matching := func(r *run) (matches, all int64, isList bool) {
		elements, isList := r.eval(list).([]any)
		for _, element := range elements {
			if r.err != nil {
				break
			}
			r.elements = append(r.elements[:depth-1], r.normalize(element))
			if r.eval(condition) == true {
				matches++
			}
		}
		return matches, int64(len(elements)), isList
	}
	t := term{kind: boolKind, eval: func(r *run) any {
		matches, all, isList := matching(r)
		return isList && (name == "any" && matches > 0 || name == "all" && matches == all || name == "none" && matches == 0)
	}}
	if name == "count" {
		t.kind, t.eval = numberKind, func(r *run) any { matches, _, _ := matching(r); return matches }
	}
	return t, nil
}
