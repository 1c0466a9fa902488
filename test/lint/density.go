package lint

import (
	"bytes"
	"fmt"
	"go/ast"
	"strings"
	"unicode/utf8"
)

// maxColumns is the maximum length of a line. A tab counts as one column.
const maxColumns = 140

// checkLineLengths reports long lines in the code of the product.
func checkLineLengths(t *tree) []finding {
	var out []finding
	for _, f := range t.files {
		if f.test || f.generated || inDirectory(f.dir, "test") || inDirectory(f.dir, "tools") {
			continue
		}
		for i, line := range bytes.Split(t.withoutRawStrings(f), []byte("\n")) {
			if n := utf8.RuneCount(line); n > maxColumns {
				out = append(out, finding{f.path, i + 1, fmt.Sprintf("the line has %d columns; at most %d are allowed", n, maxColumns)})
			}
		}
	}
	return out
}

// withoutRawStrings returns the source in which only the line breaks of raw string literals and
// struct tags remain, because their text cannot be wrapped.
func (t *tree) withoutRawStrings(f *file) (out []byte) {
	next := 0
	ast.Inspect(f.syntax, func(n ast.Node) bool {
		if lit, ok := n.(*ast.BasicLit); ok && strings.HasPrefix(lit.Value, "`") {
			out = append(out, f.source[next:t.fset.Position(lit.Pos()).Offset]...)
			out = append(out, strings.Repeat("\n", strings.Count(lit.Value, "\n"))...)
			next = t.fset.Position(lit.End()).Offset
		}
		return true
	})
	return append(out, f.source[next:]...)
}

// checkIfHeaders reports if statements that begin with an action, which a reader easily misses.
func checkIfHeaders(t *tree) []finding {
	var out []finding
	for _, f := range t.files {
		if f.generated {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if s, ok := n.(*ast.IfStmt); ok && isAction(s.Init) {
				out = append(out, t.at(f, s, "the if statement begins with an action: move the action to its own line"))
			}
			return true
		})
	}
	return out
}

// isAction reports whether s is a call, an increment, a decrement or a channel operation.
func isAction(s ast.Stmt) bool {
	switch s.(type) {
	case *ast.ExprStmt, *ast.IncDecStmt, *ast.SendStmt:
		return true
	}
	return false
}
