package render

import "text/template/parse"

// makeInterruptible begins a template, and each block in it, with an empty text. Only a write to
// [output] notices the end of the context, so a loop or recursion without output would ignore it.
func makeInterruptible(list *parse.ListNode) {
	if list == nil {
		return
	}
	for _, n := range list.Nodes {
		var branch parse.BranchNode
		switch n := n.(type) {
		case *parse.IfNode:
			branch = n.BranchNode
		case *parse.RangeNode:
			branch = n.BranchNode
		case *parse.WithNode:
			branch = n.BranchNode
		}
		makeInterruptible(branch.List)
		makeInterruptible(branch.ElseList)
	}
	list.Nodes = append([]parse.Node{&parse.TextNode{NodeType: parse.NodeText, Pos: list.Pos}}, list.Nodes...)
}
