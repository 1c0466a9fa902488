package commonapi

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// tests is the module that contains etcd's tests.
const tests = "go.etcd.io/etcd/tests/v3@v3.7.5"

// page contains the table that maps etcd's tests to the behaviours.
const page = "ETCD-TESTS.md"

// TestList checks that every test of etcd is assigned to a behaviour, and that every
// assigned test exists in etcd. The page must list the same assignments.
func TestList(t *testing.T) {
	covered := map[string][]string{}
	for _, b := range behaviours() {
		name := b.name
		if b.tokens {
			name += "*"
		}
		for _, test := range b.etcd {
			covered[test] = append(covered[test], name)
		}
	}
	var want []string
	for _, test := range etcdTests(t) {
		if covered[test] == nil {
			t.Errorf("no behaviour is assigned to etcd's test %s", test)
		}
		file, function, _ := strings.Cut(test, "/")
		want = append(want, fmt.Sprintf("| `%s` `%s` | %s |", file, function, strings.Join(covered[test], ", ")))
		delete(covered, test)
	}
	for test, names := range covered {
		t.Errorf("behaviours %[2]q are assigned to %[1]s, which is not a test of etcd", test, names)
	}
	lines := strings.Split(string(get[[]byte](t)(os.ReadFile(page))), "\n")
	rows := slices.DeleteFunc(lines, func(line string) bool { return !strings.HasPrefix(line, "| `") })
	if diff := cmp.Diff(want, rows); diff != "" {
		t.Errorf("correct the table in %s (-want +got):\n%s", page, diff)
	}
}

// etcdTests returns the names of etcd's test functions, by file and in order.
func etcdTests(t *testing.T) (all []string) {
	t.Helper()
	out := get[[]byte](t)(exec.CommandContext(t.Context(), "go", "mod", "download", "-json", tests).Output())
	var module struct{ Dir string }
	must(t, json.Unmarshal(out, &module))
	files := get[[]string](t)(filepath.Glob(filepath.Join(module.Dir, "common", "*_test.go")))
	for _, file := range files {
		parsed := get[*ast.File](t)(parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution))
		for _, d := range parsed.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv == nil && strings.HasPrefix(f.Name.Name, "Test") && f.Name.Name != "TestMain" {
				all = append(all, filepath.Base(file)+"/"+f.Name.Name)
			}
		}
	}
	slices.Sort(all)
	if len(all) < 90 {
		t.Fatalf("found only %d tests of etcd", len(all))
	}
	return all
}
