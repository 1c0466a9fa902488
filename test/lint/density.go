package lint

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/token"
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

// withoutRawStrings returns the source code of f without the text of raw string literals and struct
// tags, because such text cannot be wrapped to shorter lines. The line breaks in this text remain.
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

// checkIfHeaders reports each "if" statement that has a side effect before its condition, as in "if
// x = f(); x > 0". Readers easily miss it. A declaration with := is allowed, because it changes
// nothing outside the statement.
func checkIfHeaders(t *tree) []finding {
	var out []finding
	for _, f := range t.files {
		if f.generated {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if s, ok := n.(*ast.IfStmt); ok && hidesChange(s) {
				out = append(out, t.at(f, s, "the if statement begins with an action or an assignment: move it to its own line"))
			}
			return true
		})
	}
	return out
}

func hidesChange(s *ast.IfStmt) bool {
	switch first := s.Init.(type) {
	case *ast.ExprStmt, *ast.IncDecStmt, *ast.SendStmt:
		return true
	case *ast.AssignStmt:
		return first.Tok != token.DEFINE && !handlesError(first, s.Cond)
	}
	return false
}

// handlesError reports whether the assignment sets an error variable that the condition then tests,
// as in "x, err = f(); err != nil".
func handlesError(assignment *ast.AssignStmt, condition ast.Expr) bool {
	target, ok := assignment.Lhs[len(assignment.Lhs)-1].(*ast.Ident)
	if !ok || !strings.HasSuffix(strings.ToLower(target.Name), "err") {
		return false
	}
	for n := range ast.Preorder(condition) {
		if name, ok := n.(*ast.Ident); ok && name.Name == target.Name {
			return true
		}
	}
	return false
}

// guardFile has the only init function. It is the entry point of a separate process, which must not
// run the initializers of the other packages.
const guardFile = "internal/sys/childprocess/guard_unix.go"

// checkInitFunctions reports init functions, which run without a visible call.
func checkInitFunctions(t *tree) []finding {
	var out []finding
	for _, f := range t.files {
		if f.generated || f.path == guardFile {
			continue
		}
		for _, d := range f.syntax.Decls {
			if function, ok := d.(*ast.FuncDecl); ok && function.Name.Name == "init" && function.Recv == nil {
				out = append(out, t.at(f, d, "init functions are not allowed: call the function explicitly"))
			}
		}
	}
	return out
}
