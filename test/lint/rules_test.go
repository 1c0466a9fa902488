package lint

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/concord-kv/concord/test/harness/need"
)

// sources returns a tree of files. The arguments are paths, each followed by the text.
func sources(t *testing.T, pairs ...string) *tree {
	t.Helper()
	fsys := fstest.MapFS{}
	for i := 0; i < len(pairs); i += 2 {
		fsys[pairs[i]] = &fstest.MapFile{Data: []byte(pairs[i+1])}
	}
	tr, err := load(fsys)
	if err != nil {
		t.Fatal(err)
	}
	return tr
}

// long is a text that does not fit in a line.
var long = strings.Repeat("x", maxColumns+1)

// ruleCases contains a source that violates each rule, and a similar one that does not.
var ruleCases = []struct {
	name      string
	rule      func(*tree) []finding
	path      string
	bad, good string
}{
	{"import that is not in the table", checkImports, "internal/state/mvcc/a.go",
		`package mvcc; import "` + module + `/internal/replica"`,
		`package mvcc; import "` + module + `/kv"`},
	{"subdirectory of a permitted package", checkImports, "internal/cli/keys/a.go",
		`package keys; import "` + module + `/internal/member/testhooks"`,
		`package keys; import "` + module + `/internal/member"`},
	{"API package imports a member", checkImports, "internal/api/etcdapi/a.go",
		`package etcdapi; import "` + module + `"`,
		`package etcdapi; import "` + module + `/kv"`},
	{"import of another module in kv", checkStandardOnly, "kv/a.go",
		`package kv; import "example.com/x"`, `package kv; import "go/ast"`},
	{"package name without a purpose", checkPackageNames, "internal/storage/wal/a.go",
		`package util`, `package wal`},
	{"search in an error message", checkErrorTexts, "kv/a.go",
		`package kv; func f() { s := err.Error(); strings.Contains(s, "x") }`, `package kv; func f() { s := name(); strings.Contains(s, "x") }`},
	{"comparison of an error message", checkErrorTexts, "kv/a.go",
		`package kv; var a = err.Error() == "x"`, `package kv; var a = err.Error() == logged`},
	{"search in a finding", checkSentences, "client/a.go",
		`package client; func f(f Finding) { strings.Contains(f.Problem, "x") }`, `package client; func f(f Finding) { _ = f.Cause == "x" }`},
	{"extension of a finding", checkSentences, "client/a.go",
		`package client; func f(f Finding) { f.Next += "x" }`, `package client; func f(f Finding) { f.Next = "x" }`},
	{"command in an error of a library", checkCommandAdvice, "coord/a.go",
		`package coord; const a = "run 'concord lock ls'"`, `package coord; const a = "list the locks" // as 'concord lock ls' does`},
	{"init", checkInitFunctions, "kv/a.go", "package kv\nfunc init() {}", "package kv\ntype t int\nfunc (t) init() {}"},
	{"long line", checkLineLengths, "kv/a.go",
		"package kv\n\t//" + strings.Repeat("µ", 138), "package kv\n\t//" + strings.Repeat("µ", 137)},
	{"wide comment", checkCommentWidths, "kv/a_test.go",
		"package kv\n\t// " + strings.Repeat("µ", 94), "package kv\n\t// " + strings.Repeat("µ", 93)},
	{"wide comment in a script", checkCommentWidths, ".ci/a", "#!/bin/sh\n# " + long, "#!/bin/sh\n# https://" + long},
	{"long string", checkLineLengths, "kv/a.go",
		"package kv\nconst a = \"" + long + "\"", "package kv\nconst a = `" + long + "\n" + long + "`"},
	{"long line with a struct tag", checkLineLengths, "kv/a.go",
		"package kv\ntype t struct { a int `x` } //" + long, "package kv\ntype t struct { a int `" + long + "` }"},
	{"call in an if statement", checkIfHeaders, "kv/a.go",
		"package kv\nfunc f() { if g(); ok {} }", "package kv\nfunc f() { if ok := g(); ok {} }"},
	{"increment in an if statement", checkIfHeaders, "kv/a.go",
		"package kv\nfunc f() { if ok {} else if n++; n > 1 {} }", "package kv\nfunc f() { for n++; n > 1; n++ {} }"},
	{"send in an if statement", checkIfHeaders, "kv/a.go",
		"package kv\nfunc f() { if c <- 1; ok {} }", "package kv\nfunc f() { if ok := <-c; ok {} }"},
	{"assignment in an if statement", checkIfHeaders, "kv/a.go",
		"package kv\nfunc f() { if p.n = g(); p.n > 0 {} }", "package kv\nfunc f() { if p.n, err = g(); err != nil {} }"},
	{"assignment of an error that the condition ignores", checkIfHeaders, "kv/a.go",
		"package kv\nfunc f() { if n, err = g(); n > 0 {} }", "package kv\nfunc f() { if n, readErr = g(); failed(readErr) {} }"},
	{"comment that only names an interface", checkEmptyComments, "kv/a.go",
		"package kv\n// Read implements [io.Reader].\nfunc (t) Read() {}",
		"package kv\n// Read implements [io.Reader]. It never blocks.\nfunc (t) Read() {}"},
	{"package without a comment", checkPackageDocs, "kv/a.go",
		"// Other text.\npackage kv", "// Package kv contains types.\npackage kv"},
	{"exported function without a comment", checkDocs, "kv/a.go",
		"package kv\nfunc F() {}", "package kv\n// F does it.\nfunc F() {}"},
	{"exported method without a comment", checkDocs, "kv/a.go",
		"package kv\nfunc (*T[K]) F() {}", "package kv\nfunc (*t) F() {}"},
	{"exported constant without a comment", checkDocs, "kv/a.go",
		"package kv\nconst C = 1", "package kv\n// The constants.\nconst ( C = 1; D = 2 )"},
	{"exported type without a comment", checkDocs, "kv/a.go",
		"package kv\ntype T int", "package kv\ntype T int // T counts."},
	{"skipped test", checkTests, "kv/a_test.go",
		"package kv\nfunc f() { t.Skip() }", "package kv\nfunc f() { r.Skip(4) }"},
	{"fixed port", checkTests, "kv/a_test.go",
		`package kv; func f() { net.Listen("tcp", "127.0.0.1:2379") }`,
		`package kv; func f() { net.Listen("tcp", "127.0.0.1:0") }`},
	{"link to a missing file", checkLinks, "docs/a.md",
		"see [b](../docs/b.md)", "# Top\nsee [a](a.md#top) and [the web](https://example.com/x)"},
	{"link to a heading that does not exist", checkLinks, "docs/a.md",
		"# Top\n[b](#bottom)", "# The `top`, 2\n[a](#the-top-2)"},
	{"path that does not exist", checkLinks, "docs/a.md",
		"see `internal/b.go`", "see `docs/a.md`, `go/b.go` and `make test/b`"},
}

func TestRules(t *testing.T) {
	for _, c := range ruleCases {
		t.Run(c.name, func(t *testing.T) {
			if found := c.rule(sources(t, c.path, c.bad)); len(found) != 1 {
				t.Errorf("findings %v in the bad source, want one", found)
			}
			if found := c.rule(sources(t, c.path, c.good)); len(found) != 0 {
				t.Errorf("findings %v in the good source, want none", found)
			}
		})
	}
}

func TestLongLinesOutsideTheProduct(t *testing.T) {
	source := "package a //" + long
	tr := sources(t, "kv/a_test.go", source, "test/a/a.go", source, "tools/a/a.go", source,
		"kv/b.go", "// Code generated by x. DO NOT EDIT.\n\n"+source)
	if found := checkLineLengths(tr); len(found) != 0 {
		t.Errorf("findings %v, want none", found)
	}
}

func TestOnlyPublicNamesNeedComments(t *testing.T) {
	for name, want := range map[string]int{"a.go": 1, "kv/a.go": 1, "internal/a/a.go": 0, "kv/internal/a.go": 0, "test/a/a.go": 0} {
		if found := checkDocs(sources(t, name, "package a\nfunc F() {}")); len(found) != want {
			t.Errorf("%s: got %v, want %d findings", name, found, want)
		}
	}
}

func TestImplementationsNeedNoComment(t *testing.T) {
	tr := sources(t, "kv/a.go", `package kv
		type sizer interface { Size() int; Reset() }
		type Complete int // implements sizer and error
		type Partial int  // lacks Reset
		func (*Complete) Size() int { return 0 }
		func (Complete) Reset() {}
		func (Complete) Error() string { return "" }
		func (Complete) Other() {}
		func (Partial) Size() int { return 0 }`)
	p, err := new(types.Config).Check(module+"/kv", tr.fset, []*ast.File{tr.files[0].syntax}, nil)
	if err != nil {
		t.Fatal(err)
	}
	tr.implementations = findImplementations([]*types.Package{p})
	if found := checkDocs(tr); len(found) != 2 || found[0].line != 8 || found[1].line != 9 {
		t.Errorf("findings %v, want those of Complete.Other and Partial.Size", found)
	}
}

func TestUnknownPackage(t *testing.T) {
	if found := checkImports(sources(t, "internal/newcomer/a.go", "package newcomer")); len(found) != 1 {
		t.Errorf("findings %v, want one", found)
	}
}

// The rules for Go code do not apply to nested modules.
func TestNestedModules(t *testing.T) {
	tr := sources(t, "bench/go.mod", "module x", "bench/a.go", "package util")
	if found := checkPackageNames(tr); len(found) != 0 {
		t.Errorf("findings %v for the name of a nested package, want none", found)
	}
}

func TestProgramsAreChecked(t *testing.T) {
	tr := sources(t, programsModule+"/go.mod", "module x", programsModule+"/a/a.go", "package util")
	if found := checkPackageNames(tr); len(found) != 1 {
		t.Errorf("findings %v for the name of a test program, want one", found)
	}
}

func TestGeneratedFilesAreExempt(t *testing.T) {
	source := "// Code generated by x. DO NOT EDIT.\n\npackage kv\nfunc F() {}\nfunc init() {}\n"
	tr := sources(t, "kv/a.go", source)
	if found := append(checkInitFunctions(tr), checkDocs(tr)...); len(found) != 0 {
		t.Errorf("findings %v, want none", found)
	}
}

func TestDeterminismRule(t *testing.T) {
	need.Long(t)
	for _, c := range []struct {
		name, source string
		want         int
	}{
		{"clock", `import "time"; func f() time.Time { return time.Now() }`, 1},
		{"clock with another import name", `import clock "time"; var now = clock.Now`, 1},
		{"duration", `import "time"; func f(t time.Time) int64 { return t.Add(time.Second).Sub(t).Milliseconds() }`, 0},
		{"random number", `import "math/rand/v2"; var n = rand.Int()`, 1},
		{"goroutine", `func f() { go f() }`, 1},
		{"select", `func f(c chan int) { select { case <-c: default: } }`, 1},
		{"map", "func f(m map[int]int) {\n\n\tfor range m {}\n}", 1},
		{"map of a named type", "type t map[int]int\nfunc f(m t) {\n\n\tfor range m {}\n}", 1},
		{"keys of a map", "import \"maps\"\nfunc f(m map[int]int) {\n\n\tfor range maps.Keys(m) {}\n}", 1},
		{"map with a comment", "func f(m map[int]int) (n int) {\n\t// The order does not affect a sum.\n\tfor _, v := range m { n += v }\n\treturn n\n}", 0},
		{"slice", "func f(s []int) {\n\n\tfor range s {}\n}", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			tr := sources(t, "internal/state/machine/a.go", "package machine\n"+c.source)
			found, err := tr.checkPackage("internal/state/machine", compiledImports(t, tr.fset, "time", "maps", "math/rand/v2"))
			if err != nil {
				t.Fatal(err)
			}
			if len(found) != c.want {
				t.Errorf("got %v, want %d findings", found, c.want)
			}
		})
	}
}

func TestRuleForPackagesWithoutIO(t *testing.T) {
	for name, want := range map[string]int{
		"time": 0, "go.etcd.io/raft/v3/raftpb": 0, module + "/internal/storage/raftlog": 0,
		"os": 1, "sync": 1, "log/slog": 1, "math/rand/v2": 1, module + "/internal/storage/wal": 1,
	} {
		tr := sources(t, "internal/replica/core/a.go", `package core; import "`+name+`"`)
		if found := checkWithoutIO(tr); len(found) != want {
			t.Errorf("%s: got %v, want %d findings", name, found, want)
		}
	}
}

// In a package with a deterministic core, the other files may use clocks.
func TestOnlyCoreIsDeterministic(t *testing.T) {
	source := "package bootstrap\nimport \"time\"\nvar now = time.Now"
	for name, want := range map[string]int{"machine.go": 1, "loop.go": 0} {
		tr := sources(t, "internal/cluster/bootstrap/"+name, source)
		found, err := tr.checkPackage("internal/cluster/bootstrap", compiledImports(t, tr.fset, "time", "maps", "math/rand/v2"))
		if err != nil || len(found) != want {
			t.Errorf("%s: findings %v and error %v, want %d findings", name, found, err, want)
		}
	}
}

func TestMakeTargetRule(t *testing.T) {
	for text, want := range map[string]int{
		"`make lint`": 0, "`make bench`": 0, "`make bench SUITE=scale`": 0, "`make bench SUITE=NAME`": 0, "make sure": 0,
		"`make lnt FILES=x`": 1, "'make scale'": 1, "`make bench SUITE=scal`": 1, "`make lint SUITE=scale`": 1,
	} {
		tr := sources(t, "Makefile", "\nlint:\nbench:\n", "tools/make/bench.mk", "\nscale:\n", "docs/a.md", text)
		if found := checkMakeTargets(tr); len(found) != want {
			t.Errorf("%s: got %v, want %d findings", text, found, want)
		}
	}
}

func TestTestNameRule(t *testing.T) {
	for name, want := range map[string]int{
		"TestPut": 0, "TestInNestedModule": 0, "Testing": 0,
		"TestMissing": 1, "TestPu": 1, "TestInComment": 1, "TestMethod": 1, "TestInProduct": 1,
	} {
		tr := sources(t,
			"kv/a_test.go", "package kv\nfunc TestPut(t *testing.T) {}\n// func TestInComment(t *testing.T) {}\nfunc (s) TestMethod() {}",
			"kv/a.go", "package kv\nfunc TestInProduct() {}",
			"bench/go.mod", "module x",
			"bench/a_test.go", "package a\nfunc TestInNestedModule(t *testing.T) {}",
			etcdTestsPage, "`TestOfEtcd`",
			"docs/a.md", "See `TestPut` and `"+name+"`.")
		if found := checkTestNames(tr); len(found) != want {
			t.Errorf("%s: got %v, want %d findings", name, found, want)
		}
	}
}

func TestCommandImports(t *testing.T) {
	for function, want := range map[string]int{"NewLockCommand": 1, "NewCondition": 0} {
		uses := `; import "` + module + `/internal/cli/locks"`
		tr := sources(t, "internal/cli/a.go", "package cli"+uses, "internal/cli/keys/a.go", "package keys"+uses,
			"internal/cli/locks/a.go", "package locks\nfunc "+function+"() {}")
		if got := checkCommandImports(tr); len(got) != want {
			t.Errorf("%s: got %v, want %d findings", function, got, want)
		}
	}
}
