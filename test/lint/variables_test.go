package lint

import (
	"go/ast"
	"regexp"
	"testing"
)

// A member would reject a variable that a command sets or reads without the table.
func TestVariablesComeFromTheTable(t *testing.T) {
	tr, name := loadRoot(t), regexp.MustCompile("^.CONCORD_[A-Z0-9_]*[=\"`]")
	for _, f := range tr.files {
		if f.test || inDirectory(f.dir, "test") || f.dir == "internal/sys/envvar" {
			continue
		}
		for n := range ast.Preorder(f.syntax) {
			if text, ok := n.(*ast.BasicLit); ok && name.MatchString(text.Value) {
				t.Error(tr.at(f, n, "define %s in internal/sys/envvar, and use that name", text.Value))
			}
		}
	}
}
