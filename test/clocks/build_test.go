//go:build netns

package clocks

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/cluster"
)

const wallPackage = "github.com/concord-kv/concord/internal/wall"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// buildWithWrongClock builds a program whose own packages read the wall clock of
// testdata/wall.go.txt.
func buildWithWrongClock(t *testing.T) string {
	root, err := cluster.Root()
	must(t, err)
	const ownFiles = `{{if and .Module .Module.Main}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`
	list, err := cluster.Run("go", "-C", root, "list", "-deps", "-f", ownFiles, "./cmd/concord")
	must(t, err)
	dir := t.TempDir()
	replace := map[string]string{filepath.Join(root, "internal/wall/wall.go"): filepath.Join(root, "test/clocks/testdata/wall.go.txt")}
	for path := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == '\n' }) {
		if source := withWrongClock(t, path); source != "" {
			replace[path] = filepath.Join(dir, fmt.Sprint(len(replace), ".go"))
			must(t, os.WriteFile(replace[path], []byte(source), 0o600))
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o600))
	program := filepath.Join(dir, "concord")
	_, err = cluster.Run("go", "-C", root, "build", "-overlay", filepath.Join(dir, "overlay.json"), "-o", program, "./cmd/concord")
	must(t, err)
	return program
}

// withWrongClock returns the changed source of a file, or "" if the file does not read the clock.
func withWrongClock(t *testing.T, path string) string {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.ParseComments)
	must(t, err)
	changed := false
	for node := range ast.Preorder(file) {
		selector, ok := node.(*ast.SelectorExpr)
		if !ok {
			continue
		}
		name, ok := selector.X.(*ast.Ident)
		readsClock := selector.Sel.Name == "Now" || selector.Sel.Name == "Since" || selector.Sel.Name == "Until"
		if ok && name.Name == "time" && readsClock {
			name.Name = "wrongwall"
			changed = true
		}
	}
	if !changed {
		return ""
	}
	var source strings.Builder
	must(t, format.Node(&source, positions, file))
	source.WriteString("\nvar _ time.Time\n") // the import may have no other use
	clause := "\npackage " + file.Name.Name
	return strings.Replace("\n"+source.String(), clause, fmt.Sprintf("%s; import wrongwall %q", clause, wallPackage), 1)
}
