package lint

import (
	"go/ast"
	"go/token"
	"regexp"
	"strconv"
	"strings"
)

var fixedPort = regexp.MustCompile(`:[1-9][0-9]*$`)

// checkTests reports tests that listen on a fixed port, or that call t.Skip directly instead of
// using test/harness/need.
func checkTests(t *tree) []finding {
	var out []finding
	for _, f := range t.files {
		helper := strings.HasPrefix(f.dir, "kv/kvtest") || f.dir == "concordtest"
		if !f.test && !helper {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			name := callee(call)
			method := name[strings.LastIndex(name, ".")+1:]
			switch {
			case name == "testing.Short", strings.HasPrefix(method, "Skip") && strings.HasPrefix(name, "t."):
				out = append(out, t.at(f, n, "skip a test only with package need, which states the reason"))
			case strings.HasPrefix(method, "Listen") && listensFixed(call):
				out = append(out, t.at(f, n, "tests may not listen on a fixed port: use port 0"))
			}
			return true
		})
	}
	return out
}

func listensFixed(call *ast.CallExpr) bool {
	for _, arg := range call.Args {
		lit, ok := arg.(*ast.BasicLit)
		if !ok || lit.Kind != token.STRING {
			continue
		}
		if addr, err := strconv.Unquote(lit.Value); err == nil && fixedPort.MatchString(addr) {
			return true
		}
	}
	return false
}

func callee(call *ast.CallExpr) string {
	switch fun := call.Fun.(type) {
	case *ast.Ident:
		return fun.Name
	case *ast.SelectorExpr:
		if x, ok := fun.X.(*ast.Ident); ok {
			return x.Name + "." + fun.Sel.Name
		}
		return fun.Sel.Name
	}
	return ""
}
