package render

import (
	"os"
	"slices"
	"text/template/parse"
)

// Environment returns the environment variables that can affect the template's output, sorted and
// in the form NAME=VALUE. It returns the whole environment if the template computes a variable's
// name at run time.
func (t *Template) Environment() (variables []string) {
	computed := false
	for _, defined := range t.parsed.Templates() {
		eachCommand(defined.Root, func(words []parse.Node) {
			for i, word := range words {
				if f, ok := word.(*parse.IdentifierNode); !ok || f.Ident != "env" && f.Ident != "mustEnv" && f.Ident != "envOrDefault" {
					continue
				}
				if name, ok := words[min(i+1, len(words)-1)].(*parse.StringNode); !ok {
					computed = true
				} else if value, set := os.LookupEnv(name.Text); set {
					variables = append(variables, name.Text+"="+value)
				}
			}
		})
	}
	if computed {
		variables = os.Environ()
	}
	slices.Sort(variables)
	return slices.Compact(variables)
}

// eachCommand calls visit for each command in the parse tree of a Go template. For {{printf "%d"
// 1}}, words contains printf, "%d" and 1.
func eachCommand(node parse.Node, visit func(words []parse.Node)) {
	var children []parse.Node
	switch n := node.(type) {
	case *parse.ListNode:
		if n != nil {
			children = n.Nodes
		}
	case *parse.PipeNode:
		if n != nil {
			for _, command := range n.Cmds {
				visit(command.Args)
				children = append(children, command.Args...)
			}
		}
	case *parse.ActionNode:
		children = []parse.Node{n.Pipe}
	case *parse.TemplateNode:
		children = []parse.Node{n.Pipe}
	case *parse.ChainNode:
		children = []parse.Node{n.Node}
	case *parse.IfNode:
		children = []parse.Node{n.Pipe, n.List, n.ElseList}
	case *parse.RangeNode:
		children = []parse.Node{n.Pipe, n.List, n.ElseList}
	case *parse.WithNode:
		children = []parse.Node{n.Pipe, n.List, n.ElseList}
	}
	for _, child := range children {
		eachCommand(child, visit)
	}
}
