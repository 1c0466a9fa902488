package panics

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// private lists the holders of locks that belong to one request or stream.
var private = []string{
	"coord.(*Election)", "history.(*Reader)", "service.",
	"internal/api/etcdapi.(*watchStream)",
	"internal/api/etcdapi/kvstream.(*callContext)",
	"internal/api/etcdapi/kvstream.(*combinedStream)",
	"internal/api/gate.(*RequestStore)", "internal/api/gate.callWithMemory",
	"internal/api/dnsapi.(*Server).serveConnection",
	"internal/api/httpapi.(*Stream)",
	"internal/api/httpapi/keysapi.(*api).watch", "internal/api/httpapi/keysapi.(*source)", "internal/api/httpapi/keysapi.(*watch)",
	"internal/api/httpapi/historyapi.(*serialStore)",
	"internal/keys/keymirror.(*copies)", "internal/keys/keymirror.(*spanCopy)",
	"internal/server/grpcwire.(*call)",
}

func TestEachSharedLockIsListed(t *testing.T) {
	const format = `{{range .GoFiles}}{{$.ImportPath}} {{$.Dir}}/{{.}}{{"\n"}}{{end}}`
	files, err := exec.Command("go", "list", "-deps", "-f", format, module+"server", module+"internal/api/dnsapi").Output()
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for line := range strings.Lines(string(files)) {
		line, ours := strings.CutPrefix(strings.TrimSpace(line), module)
		if !ours {
			continue
		}
		pkg, file, _ := strings.Cut(line, " ")
		for _, function := range lockingFunctions(t, filepath.FromSlash(file)) {
			found++
			name := pkg + "." + function
			if !isShared(name) && !slices.ContainsFunc(private, func(p string) bool { return strings.HasPrefix(name, p) }) {
				t.Errorf("%s takes a lock; add it to the list shared or private", name)
			}
		}
	}
	if found < 50 {
		t.Errorf("only %d functions take a lock", found)
	}
}

// lockingFunctions returns the functions of a file that call Lock or RLock, as a stack names them.
func lockingFunctions(t *testing.T, file string) (names []string) {
	syntax, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, declaration := range syntax.Decls {
		f, ok := declaration.(*ast.FuncDecl)
		if !ok || !locks(f) {
			continue
		}
		name := f.Name.Name
		if f.Recv != nil {
			receiver := types.ExprString(f.Recv.List[0].Type)
			if generic, _, ok := strings.Cut(receiver, "["); ok {
				receiver = generic + "[...]"
			}
			if strings.HasPrefix(receiver, "*") {
				receiver = "(" + receiver + ")"
			}
			name = receiver + "." + name
		}
		names = append(names, name)
	}
	return names
}

func locks(f *ast.FuncDecl) bool {
	for node := range ast.Preorder(f) {
		if call, ok := node.(*ast.CallExpr); ok && len(call.Args) == 0 {
			if method, ok := call.Fun.(*ast.SelectorExpr); ok && strings.HasSuffix(method.Sel.Name, "Lock") {
				return true
			}
		}
	}
	return false
}
