// Command apicheck compares the exported API of Concord's public packages with
// the API of each released commit, which the directory released contains as export
// data. It prints each incompatible change and exits with status 1 if there is one.
//
// Usage, in the root of the repository:
//
//	apicheck                 compare with tools/apicheck/released/*.zip
//	apicheck -write FILE     write the API of this directory to FILE
//
// A type that was renamed or moved, and whose earlier name is an alias of it, is
// no change. Neither is a new value of the constants concord.Version and
// concord.FeatureLevel, which identify the release.
package main

import (
	"archive/zip"
	"errors"
	"flag"
	"fmt"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"
	"golang.org/x/tools/go/packages"
)

const module = "github.com/concord-kv/concord"

func main() {
	write := flag.String("write", "", "write the API to this file instead of comparing it")
	released := flag.String("released", "tools/apicheck/released", "directory with the files to compare with")
	flag.Parse()
	fset := token.NewFileSet()
	current, err := load(fset)
	if err == nil && *write != "" {
		err = save(*write, fset, current)
	} else if err == nil {
		err = compareAll(*released, fset, current)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "apicheck:", err)
		os.Exit(1)
	}
}

// publicPaths returns the import paths of the packages in the current directory that programs may
// import.
func publicPaths() (paths []string, err error) {
	all, err := packages.Load(&packages.Config{Mode: packages.NeedName}, "./...")
	for _, p := range all {
		isPrivate := strings.Contains(p.PkgPath, "/internal/") || strings.HasPrefix(p.PkgPath, module+"/test/") || p.PkgPath == module+"/docs"
		if p.Name != "main" && !isPrivate {
			paths = append(paths, p.PkgPath)
		}
	}
	return paths, err
}

// load returns the public packages of the current directory by import path.
func load(fset *token.FileSet) (map[string]*types.Package, error) {
	paths, err := publicPaths()
	if err != nil {
		return nil, err
	}
	// Load all dependencies from source, so that go/types represents each type by only one object.
	const mode = packages.NeedName | packages.NeedTypes | packages.NeedSyntax | packages.NeedTypesInfo |
		packages.NeedImports | packages.NeedDeps
	loaded, err := packages.Load(&packages.Config{Mode: mode, Fset: fset}, paths...)
	if err != nil {
		return nil, err
	}
	packages.Visit(loaded, nil, func(p *packages.Package) { hideFields(p.Types) })
	result := map[string]*types.Package{}
	for _, p := range loaded {
		for _, e := range p.Errors {
			err = errors.Join(err, e)
		}
		result[p.PkgPath] = p.Types
	}
	return result, err
}

// hideFields replaces irrelevant struct fields with placeholders, to make the saved description of
// a package's API smaller. It preserves whether a struct supports ==.
func hideFields(p *types.Package) {
	for _, name := range p.Scope().Names() {
		object, ok := p.Scope().Lookup(name).(*types.TypeName)
		if !ok || object.IsAlias() {
			continue
		}
		named, ok := object.Type().(*types.Named)
		if !ok || named.TypeParams().Len() > 0 {
			continue
		}
		s, ok := named.Underlying().(*types.Struct)
		if !ok {
			continue
		}
		if !strings.HasPrefix(p.Path(), module) {
			// The struct belongs to another module, so replace all its fields with a single blank
			// field.
			named.SetUnderlying(types.NewStruct([]*types.Var{types.NewField(token.NoPos, p, "_", hidden(s), false)}, nil))
			continue
		}
		fields, tags := make([]*types.Var, s.NumFields()), make([]string, s.NumFields())
		for i := range fields {
			f := s.Field(i)
			if !f.Exported() && !f.Embedded() {
				f = types.NewField(f.Pos(), f.Pkg(), f.Name(), hidden(f.Type()), false)
			}
			fields[i], tags[i] = f, s.Tag(i)
		}
		named.SetUnderlying(types.NewStruct(fields, tags))
	}
}

// hidden returns a placeholder for the type t. The placeholder has no fields or methods, and
// supports == only if t supports it.
func hidden(t types.Type) types.Type {
	empty := types.NewStruct(nil, nil)
	if types.Comparable(t) {
		return empty
	}
	return types.NewSlice(empty)
}

func save(file string, fset *token.FileSet, api map[string]*types.Package) error {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	z := zip.NewWriter(f)
	for _, path := range slices.Sorted(maps.Keys(api)) {
		w, err := z.Create(path)
		if err != nil {
			return err
		}
		if err := gcexportdata.Write(w, fset, api[path]); err != nil {
			return err
		}
	}
	return errors.Join(z.Close(), f.Close())
}

// compareAll prints the incompatible changes since each release in dir.
func compareAll(dir string, fset *token.FileSet, current map[string]*types.Package) error {
	files, _ := filepath.Glob(filepath.Join(dir, "*.zip")) // the pattern is valid
	if len(files) == 0 {
		return fmt.Errorf("%s contains no released API", dir)
	}
	count := 0
	for _, file := range files {
		released, err := read(file, fset)
		if err != nil {
			return err
		}
		for _, change := range incompatible(released, current) {
			fmt.Printf("since %s: %s\n", strings.TrimSuffix(filepath.Base(file), ".zip"), change)
			count++
		}
	}
	if count > 0 {
		return fmt.Errorf("%d incompatible API changes; keep the old names as aliases in deprecated.go", count)
	}
	return nil
}

// read returns the packages in a file that save wrote.
func read(file string, fset *token.FileSet) (map[string]*types.Package, error) {
	z, err := zip.OpenReader(file)
	if err != nil {
		return nil, err
	}
	defer z.Close()
	released := map[string]*types.Package{}
	imports := map[string]*types.Package{}
	for _, entry := range z.File {
		r, err := entry.Open()
		if err != nil {
			return nil, err
		}
		if released[entry.Name], err = gcexportdata.Read(r, fset, imports, entry.Name); err != nil {
			return nil, fmt.Errorf("read the API of %s: %w", entry.Name, err)
		}
	}
	return released, nil
}

// incompatible describes the changes that can break a program that uses the released packages.
func incompatible(released, current map[string]*types.Package) (changes []string) {
	var kept []string
	for _, path := range slices.Sorted(maps.Keys(released)) {
		if current[path] == nil {
			changes = append(changes, path+": removed")
			continue
		}
		kept = append(kept, path)
		defer restoreNames(released[path], current[path])()
		for _, old := range released[path].Imports() {
			if now := standardImport(current[path], old.Path()); now != nil {
				defer restoreNames(old, now)() // such as json.RawMessage, which is now an alias
			}
		}
	}
	for _, path := range kept {
		for _, c := range apidiff.Changes(released[path], current[path]).Changes {
			newVersion := path == module &&
				(strings.HasPrefix(c.Message, "Version: value changed") || strings.HasPrefix(c.Message, "FeatureLevel: value changed"))
			if !c.Compatible && !newVersion {
				changes = append(changes, path+": "+c.Message)
			}
		}
	}
	return changes
}

// standardImport returns the package of the standard library that p imports with the path, or nil.
func standardImport(p *types.Package, path string) *types.Package {
	for _, imported := range p.Imports() {
		if imported.Path() == path && !strings.Contains(path, ".") {
			return imported
		}
	}
	return nil
}

// restoreNames gives renamed or moved types their old names back, until undo() is called. This
// keeps apidiff from reporting every use of these types as an API change.
func restoreNames(old, current *types.Package) (undo func()) {
	originals := map[*types.TypeName]types.TypeName{}
	for _, name := range old.Scope().Names() {
		before, ok := old.Scope().Lookup(name).(*types.TypeName)
		if !ok || before.IsAlias() {
			continue
		}
		// Check whether the current package keeps the released type's name as an alias. Only then
		// is renaming the type a compatible change.
		alias, ok := current.Scope().Lookup(name).(*types.TypeName)
		if !ok || !alias.IsAlias() {
			continue
		}
		named, ok := types.Unalias(alias.Type()).(*types.Named)
		if !ok || strings.HasPrefix(named.Obj().Pkg().Path(), module) != strings.HasPrefix(current.Path(), module) {
			continue
		}
		if _, renamed := originals[named.Obj()]; !renamed {
			originals[named.Obj()] = *named.Obj()
		}
		set(named.Obj(), "name", name)
		set(named.Obj(), "pkg", current)
	}
	return func() {
		for object, original := range originals {
			*object = original
		}
	}
}

// set writes an unexported field of a types.TypeName, because go/types has no setter for it.
func set[T any](object *types.TypeName, field string, value T) {
	f := reflect.ValueOf(object).Elem().FieldByName(field)
	*(*T)(unsafe.Pointer(f.UnsafeAddr())) = value
}
