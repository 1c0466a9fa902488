package lint

import (
	"fmt"
	"go/ast"
	"go/types"
	"path"
	"slices"
	"strings"
)

// deterministic lists the packages whose results must depend only on their input.
var deterministic = append([]string{
	"internal/state/machine", "internal/state/mvcc", "internal/state/lease", "internal/state/auth", "internal/cluster/bootstrap",
}, withoutIO...)

// withoutIO lists the deterministic packages that may import only each other and pureImports.
var withoutIO = []string{
	"internal/replica/core", "internal/replica/detector",
	"internal/cluster/channel", "internal/storage/raftlog", "internal/sys/backoff", "internal/sys/bounds",
}

// pureImports lists the packages of other modules that are used only to compute. checkDeterminism
// rejects the clocks of package time.
var pureImports = []string{
	"cmp", "encoding/binary", "errors", "fmt", "maps", "math", "slices", "time",
	"go.etcd.io/raft/v3/...", "google.golang.org/protobuf/proto",
}

// checkWithoutIO reports the imports through which a package in withoutIO could do I/O.
func checkWithoutIO(t *tree) (out []finding) {
	for _, f := range t.files {
		if f.test || !slices.Contains(withoutIO, f.dir) {
			continue
		}
		for _, spec := range f.syntax.Imports {
			name, _ := ownImport(spec.Path.Value)
			isPure := slices.ContainsFunc(pureImports, func(pattern string) bool { return matches(name, pattern) })
			if !isPure && !slices.Contains(withoutIO, name) {
				out = append(out, t.at(f, spec, "package %s has no clock, goroutine or I/O, and may not import %s", f.dir, name))
			}
		}
	}
	return out
}

// corePrefix lists the packages in which only some files must be deterministic. The map value is
// the name prefix of these files. The other files may use clocks and goroutines.
var corePrefix = map[string]string{"internal/cluster/bootstrap": "machine"}

func inCore(dir, name string) bool { return strings.HasPrefix(name, corePrefix[dir]) }

// exempt is a map of the files in deterministic packages that may use random numbers, goroutines
// and select statements. Each value explains why the results of the file are nevertheless
// deterministic.
var exempt = map[string]string{
	"internal/state/mvcc/load.go":            "goroutines decode pages in parallel, but the pages are inserted in the order of the stream",
	"internal/state/mvcc/interval.go":        "random numbers determine the shape of the tree of watchers, but not the result of a search",
	"internal/state/machine/history_feed.go": "a select statement wakes the journal, which does not affect the state",
}

// checkDeterminism reports clocks, random numbers, goroutines and select statements in a file.
// It also reports loops over maps, unless a comment with the word "order" explains why the
// order does not matter. The file must be type-checked.
func (t *tree) checkDeterminism(f *file, info *types.Info) []finding {
	var out []finding
	_, allowed := exempt[f.path]
	for _, spec := range f.syntax.Imports {
		switch name := spec.Path.Value; {
		case allowed:
		case name == `"math/rand"`, name == `"math/rand/v2"`, name == `"crypto/rand"`:
			out = append(out, t.at(f, spec, "import of %s: a deterministic package may not use random numbers", name))
		}
	}
	ast.Inspect(f.syntax, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			if !allowed {
				out = append(out, t.at(f, n, "a deterministic package may not start goroutines"))
			}
		case *ast.SelectStmt:
			if !allowed {
				out = append(out, t.at(f, n, "a deterministic package may not use select, because it chooses a random case"))
			}
		case *ast.SelectorExpr:
			if name := clockFunc(n, info); name != "" {
				out = append(out, t.at(f, n, "%s: a deterministic package may not use a clock", name))
			}
		case *ast.RangeStmt:
			if isMap(n.X, info) && !t.explainsOrder(f, n) {
				out = append(out, t.at(f, n, "loop over a map: sort the keys, or explain in a comment with the word \"order\" why the order does not matter"))
			}
		}
		return true
	})
	return out
}

// clocks lists the functions of package time that read the clock or wait.
var clocks = []string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "Tick", "NewTicker", "NewTimer"}

// clockFunc checks whether sel refers to a function of package time that reads the clock or waits.
// It returns that function's name, such as "time.Now", or "".
func clockFunc(sel *ast.SelectorExpr, info *types.Info) string {
	fn, ok := info.Uses[sel.Sel].(*types.Func)
	if ok && fn.Pkg() != nil && fn.Pkg().Path() == "time" && slices.Contains(clocks, fn.Name()) && fn.Signature().Recv() == nil {
		return "time." + fn.Name()
	}
	return ""
}

// isMap reports whether x is a map, or an iterator over a map.
func isMap(x ast.Expr, info *types.Info) bool {
	typ := info.TypeOf(x)
	if call, ok := x.(*ast.CallExpr); ok && len(call.Args) == 1 {
		switch callee(call) {
		case "maps.Keys", "maps.Values", "maps.All":
			typ = info.TypeOf(call.Args[0])
		}
	}
	if typ == nil {
		return false
	}
	_, ok := typ.Underlying().(*types.Map)
	return ok
}

// explainsOrder reports whether a comment in the line of the loop, or in the line above,
// contains the word "order".
func (t *tree) explainsOrder(f *file, loop *ast.RangeStmt) bool {
	line := t.fset.Position(loop.Pos()).Line
	for _, group := range f.syntax.Comments {
		first, last := t.fset.Position(group.Pos()).Line, t.fset.Position(group.End()).Line
		if (last == line-1 || first == line) && strings.Contains(strings.ToLower(group.Text()), "order") {
			return true
		}
	}
	return false
}

// checkPackage type-checks a package and calls checkDeterminism for its deterministic files.
func (t *tree) checkPackage(dir string, imports types.Importer) ([]finding, error) {
	var files []*ast.File
	var core []*file
	for _, f := range t.packages()[dir] {
		if strings.HasSuffix(f.path, "_other.go") || strings.HasSuffix(f.path, "_windows.go") {
			continue // declares the same names for other operating systems
		}
		if f.path == "internal/sys/bounds/small.go" {
			continue // declares the same names for a test build
		}
		files = append(files, f.syntax)
		if inCore(dir, path.Base(f.path)) {
			core = append(core, f)
		}
	}
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}, Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}}
	conf := types.Config{Importer: imports}
	if _, err := conf.Check(module+"/"+dir, t.fset, files, info); err != nil {
		return nil, fmt.Errorf("type-check %s: %w", dir, err)
	}
	var out []finding
	for _, f := range core {
		out = append(out, t.checkDeterminism(f, info)...)
	}
	return out, nil
}
