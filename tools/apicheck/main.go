// Command apicheck checks that the Go names that the manual and the examples of the last release
// show still exist, with the same types. It exits with status 1 after a break that the newest
// section of CHANGELOG.md does not name.
//
// Usage, in the root of the repository:
//
//	apicheck FILE            compare this directory with the list in FILE
//	apicheck -list           print the list of this directory
//
// Each line of a list states one fact:
//
//	PACKAGE              package PATH
//	PACKAGE.NAME         const|var|func|type TYPE
//	PACKAGE.TYPE         underlying|implements TYPE
//	PACKAGE.TYPE.MEMBER  field|method TYPE
//
// The types of this module have the prefix @. A type without a line of the kind "type" is only
// reachable through other names. Programs do not spell it, so it can be renamed or moved.
package main

import (
	"errors"
	"flag"
	"fmt"
	"go/types"
	"os"
	"strings"

	"golang.org/x/tools/go/packages"
)

const module = "github.com/concord-kv/concord"

// api contains the public packages by their names.
type api map[string]*types.Package

func main() {
	list := flag.Bool("list", false, "print the list of this directory")
	flag.Parse()
	var err error
	switch {
	case *list && flag.NArg() == 0:
		err = printList()
	case !*list && flag.NArg() == 1:
		err = check(flag.Arg(0))
	default:
		err = errors.New("usage: apicheck FILE, or apicheck -list")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "apicheck:", err)
		os.Exit(1)
	}
}

func printList() error {
	current, err := load()
	if err != nil {
		return err
	}
	texts, err := readManual(os.DirFS("."))
	if err != nil {
		return err
	}
	_, err = fmt.Println(strings.Join(record(current, findShown(current, texts)), "\n"))
	return err
}

func check(file string) error {
	list, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	released, err := parseList(string(list))
	if err != nil {
		return fmt.Errorf("read %s: %w", file, err)
	}
	changelog, err := os.ReadFile("CHANGELOG.md")
	if err != nil {
		return err
	}
	current, err := load()
	if err != nil {
		return err
	}
	return unnamed(compare(released, current), string(changelog))
}

// unnamed returns an error for each break whose name is not in backticks in the first section of
// the changelog. Package test/harness/changelog has the same rule; this module cannot import it.
func unnamed(breaks []change, changelog string) error {
	_, section, _ := strings.Cut(changelog, "\n## ")
	section, _, _ = strings.Cut(section, "\n## ")
	var errs []error
	for _, b := range breaks {
		if !strings.Contains(section, "`"+b.name+"`") {
			errs = append(errs, fmt.Errorf("%s; undo this, or write `%s` with the upgrade step in the newest section of CHANGELOG.md",
				b.problem, b.name))
		}
	}
	return errors.Join(errs...)
}

// isPublic reports whether programs may import a package of this module.
func isPublic(p *packages.Package) bool {
	isPrivate := strings.Contains(p.PkgPath, "/internal/") || strings.HasPrefix(p.PkgPath, module+"/test/") || p.PkgPath == module+"/docs"
	return p.Name != "main" && !isPrivate
}

// load returns the public packages of the current directory.
func load() (api, error) {
	all, err := packages.Load(&packages.Config{Mode: packages.NeedName}, "./...")
	if err != nil {
		return nil, err
	}
	var paths []string
	for _, p := range all {
		if isPublic(p) {
			paths = append(paths, p.PkgPath)
		}
	}
	loaded, err := packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedTypes | packages.NeedImports}, paths...)
	if err != nil {
		return nil, err
	}
	result := api{}
	for _, p := range loaded {
		for _, e := range p.Errors {
			err = errors.Join(err, e)
		}
		if other := result[p.Name]; other != nil {
			err = errors.Join(err, fmt.Errorf("the public packages %s and %s have the same name", other.Path(), p.PkgPath))
		}
		result[p.Name] = p.Types
	}
	return result, err
}

// lookup returns the exported object with a name such as kv.Store, or nil.
func (a api) lookup(name string) types.Object {
	pkg, name, _ := strings.Cut(name, ".")
	if a[pkg] == nil {
		return nil
	}
	if object := a[pkg].Scope().Lookup(name); object != nil && object.Exported() {
		return object
	}
	return nil
}
