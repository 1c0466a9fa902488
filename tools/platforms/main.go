// Command platforms checks that the packages of the current module have no type errors on other
// platforms. It compiles nothing, and so needs a fraction of the time of go build or go vet.
//
// Usage, in the directory of a module:
//
//	platforms [-tests] [-tags TAG,...] GOOS/GOARCH...
package main

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	tests := flag.Bool("tests", false, "also check the test files")
	tags := flag.String("tags", "", "build tags, with commas")
	flag.Parse()
	dir, err := os.Getwd()
	if err != nil {
		log.Fatal(err)
	}
	status := 0
	for _, platform := range flag.Args() {
		problems, err := check(dir, platform, *tags, *tests)
		if err != nil {
			problems = append(problems, err.Error())
		}
		for _, problem := range problems {
			fmt.Fprintf(os.Stderr, "%s: %s\n", platform, problem)
			status = 1
		}
	}
	os.Exit(status)
}

// check returns the errors of the packages in and below the absolute path dir.
func check(dir, platform, tags string, tests bool) (problems []string, err error) {
	system, arch, ok := strings.Cut(platform, "/")
	if !ok {
		return nil, fmt.Errorf("invalid platform %q: must be GOOS/GOARCH, for example darwin/arm64", platform)
	}
	loaded, err := packages.Load(&packages.Config{
		Mode:       packages.NeedName | packages.NeedImports | packages.NeedDeps | packages.NeedTypes | packages.NeedTypesSizes,
		Dir:        dir,
		Env:        append(os.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0"),
		Tests:      tests,
		BuildFlags: []string{"-tags=" + tags},
		ParseFile: func(files *token.FileSet, name string, source []byte) (*ast.File, error) {
			file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
			if err == nil && !strings.HasPrefix(name, dir+string(filepath.Separator)) {
				removeBodies(file)
			}
			return file, err
		},
	}, "./...")
	for _, p := range loaded {
		if strings.HasSuffix(p.ID, ".test") { // the main package that the go command generates for tests
			continue
		}
		for _, problem := range p.Errors {
			problems = append(problems, problem.Error())
		}
	}
	return problems, err
}

// removeBodies deletes the function bodies from a file of a dependency, to save the time for
// type-checking them. The errors that this causes, such as unused imports, do not change the types
// that the dependency exports.
func removeBodies(file *ast.File) {
	for _, declaration := range file.Decls {
		if function, ok := declaration.(*ast.FuncDecl); ok {
			function.Body = nil
		}
	}
}
