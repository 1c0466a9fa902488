package lint

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

// root is the path from this package to the root directory of the checkout.
const root = "../.."

var rootTree = sync.OnceValues(func() (*tree, error) { return load(os.DirFS(root)) })

func loadRoot(t *testing.T) *tree {
	t.Helper()
	tr, err := rootTree()
	if err != nil {
		t.Fatal(err)
	}
	if len(tr.files) == 0 {
		t.Fatal("no Go files found in " + root)
	}
	return tr
}

func report(t *testing.T, found []finding) {
	t.Helper()
	slices.SortFunc(found, func(a, b finding) int {
		return cmp.Or(strings.Compare(a.path, b.path), a.line-b.line)
	})
	for _, f := range found {
		t.Error(f)
	}
}

func TestImportTable(t *testing.T) {
	tr := loadRoot(t)
	report(t, checkImports(tr))
	report(t, checkCommandImports(tr))
	report(t, checkStandardOnly(tr))
	report(t, checkWithoutIO(tr))
	report(t, checkPackageNames(tr))
}

func TestInit(t *testing.T)    { report(t, checkInitFunctions(loadRoot(t))) }
func TestColumns(t *testing.T) { report(t, checkLineLengths(loadRoot(t))) }
func TestIf(t *testing.T)      { report(t, checkIfHeaders(loadRoot(t))) }
func TestLinks(t *testing.T)   { report(t, checkLinks(loadRoot(t))) }
func TestTargets(t *testing.T) { report(t, checkMakeTargets(loadRoot(t))) }
func TestTests(t *testing.T)   { report(t, checkTests(loadRoot(t))) }

func TestCommentWidths(t *testing.T) { report(t, checkCommentWidths(loadRoot(t))) }

func TestNamesOfTests(t *testing.T) { report(t, checkTestNames(loadRoot(t))) }

func TestErrors(t *testing.T) {
	tr := loadRoot(t)
	report(t, checkErrorTexts(tr))
	report(t, checkCommandAdvice(tr))
	report(t, checkSentences(tr))
}

func TestDocs(t *testing.T) {
	need.Long(t)
	tr := loadRoot(t)
	tr.implementations = findImplementations(compiledPackages(t, tr))
	report(t, checkPackageDocs(tr))
	report(t, checkDocs(tr))
	report(t, checkEmptyComments(tr))
}

// compiledPackages returns the types of the main module's libraries and of their dependencies.
func compiledPackages(t *testing.T, tr *tree) (packages []*types.Package) {
	t.Helper()
	var libraries []string
	for dir, files := range tr.packages() {
		if files[0].syntax.Name.Name != "main" && !inDirectory(dir, programsModule) {
			libraries = append(libraries, "./"+dir)
		}
	}
	imports := compiledImports(t, tr.fset, libraries...)
	for _, p := range list(t, libraries...) {
		imported, err := imports.Import(p.ImportPath)
		if err != nil {
			t.Fatal(err)
		}
		packages = append(packages, imported)
	}
	return packages
}

func TestDeterminism(t *testing.T) {
	need.Long(t)
	tr := loadRoot(t)
	for _, dir := range deterministic {
		if len(tr.packages()[dir]) == 0 {
			continue // the package does not exist
		}
		found, err := tr.checkPackage(dir, compiledImports(t, tr.fset, "./"+dir))
		if err != nil {
			t.Error(err)
		}
		report(t, found)
	}
	for name := range exempt {
		if _, err := os.Stat(root + "/" + name); err != nil {
			t.Errorf("exempt contains a file that does not exist: %v", err)
		}
	}
}

// goList is the output of go list -json for a package.
type goList struct {
	ImportPath, Export string
	Standard           bool
}

// list runs go list for packages and their dependencies.
func list(t *testing.T, args ...string) []goList {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list", "-deps", "-json=ImportPath,Export,Standard"}, args...)...)
	cmd.Dir = root
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.Bytes())
	}
	var packages []goList
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p goList
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return packages
		} else if err != nil {
			t.Fatal(err)
		}
		packages = append(packages, p)
	}
}

// compiledImports returns an importer that reads the compiled dependencies of packages.
func compiledImports(t *testing.T, fset *token.FileSet, packages ...string) types.Importer {
	t.Helper()
	exports := map[string]string{}
	for _, p := range list(t, append([]string{"-export"}, packages...)...) {
		exports[p.ImportPath] = p.Export
	}
	return importer.ForCompiler(fset, "gc", func(name string) (io.ReadCloser, error) {
		return os.Open(exports[name])
	})
}

// maxDependencies is the maximum number of packages from other modules that a program
// compiles if it embeds Concord. To increase it, describe the reason in docs/contributing/adr.
const maxDependencies = 56

// apiOnly lists dependencies of the API layer, which embedding programs must not need.
var apiOnly = []string{
	"google.golang.org/grpc", "go.etcd.io/etcd", "github.com/prometheus", "go.opentelemetry.io", "github.com/spf13",
	"github.com/knadh", "github.com/anishathalye", "github.com/expr-lang", "github.com/google/jsonschema-go",
}

func TestCoreDependencies(t *testing.T) {
	var others []string
	for _, p := range list(t, ".") {
		if p.Standard || strings.HasPrefix(p.ImportPath, module) {
			continue
		}
		others = append(others, p.ImportPath)
		for _, prefix := range apiOnly {
			if strings.HasPrefix(p.ImportPath, prefix) {
				t.Errorf("package concord depends on %s, which only the API layer may use", p.ImportPath)
			}
		}
	}
	t.Logf("%d packages from other modules: %s", len(others), strings.Join(others, " "))
	if len(others) > maxDependencies {
		t.Errorf("package concord depends on %d packages from other modules, want at most %d:\n%s", len(others), maxDependencies, strings.Join(others, "\n"))
	}
}

// Some packages add routes to http.DefaultServeMux when they are imported. The documentation of a
// public package must name the routes that its dependencies force on a program.
func TestDefaultMux(t *testing.T) {
	routes := map[string]string{"net/http/pprof": "/debug/pprof", "expvar": "/debug/vars", "golang.org/x/net/trace": "/debug/requests"}
	need.Long(t)
	for dir, files := range loadRoot(t).packages() {
		if !isPublicDir(dir) || files[0].syntax.Name.Name == "main" {
			continue
		}
		for _, p := range list(t, "./"+dir) {
			route := routes[p.ImportPath]
			namesRoute := func(f *file) bool { return strings.Contains(f.syntax.Doc.Text(), route) }
			if route != "" && !slices.ContainsFunc(files, namesRoute) {
				t.Errorf("package %s adds %s to the default mux through %s; remove the dependency, or document it", dir, route, p.ImportPath)
			}
		}
	}
}
