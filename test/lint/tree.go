package lint

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// module is the path of this module.
const module = "github.com/concord-kv/concord"

// programsModule is a nested Go module that is linted like the main module. The Go files of other
// nested modules are not parsed.
const programsModule = "test/programs"

// tree contains the text files of a checkout, and the syntax trees of the Go files in the
// main module and in programsModule.
type tree struct {
	fsys  fs.FS
	fset  *token.FileSet
	files []*file
	texts []text

	// implementations contains the methods that implement an interface, as DIRECTORY.TYPE.METHOD.
	implementations map[string]bool
}

// file is a parsed Go file.
type file struct {
	path      string
	dir       string // "." for the root directory
	test      bool
	generated bool
	syntax    *ast.File
	source    []byte
}

type text struct {
	path string
	data []byte
}

// finding is a violation of a rule.
type finding struct {
	path string
	line int
	text string
}

func (f finding) String() string { return fmt.Sprintf("%s:%d: %s", f.path, f.line, f.text) }

// at returns a finding at the position of a node.
func (t *tree) at(f *file, n ast.Node, format string, args ...any) finding {
	return finding{f.path, t.fset.Position(n.Pos()).Line, fmt.Sprintf(format, args...)}
}

// largestText is the size in bytes of the largest file that the linter reads. It skips larger
// files.
const largestText = 1 << 20

// isIgnoredDirectory reports whether a directory contains no source code of the project.
func isIgnoredDirectory(name string) bool {
	return slices.Contains([]string{".git", "bin", "data", "sdk/typescript/build"}, name) || path.Base(name) == "node_modules"
}

// load reads the files of a repository. It does not parse Go files in subdirectories that have
// their own go.mod. The exception is programsModule, which is parsed.
func load(fsys fs.FS) (*tree, error) {
	t := &tree{fsys: fsys, fset: token.NewFileSet()}
	var nested []string
	err := fs.WalkDir(fsys, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && isIgnoredDirectory(name):
			return fs.SkipDir
		case d.IsDir() && name != "." && name != programsModule && exists(fsys, name+"/go.mod"):
			nested = append(nested, name+"/")
			return nil
		case !d.Type().IsRegular():
			return nil
		}
		inNested := slices.ContainsFunc(nested, func(dir string) bool { return strings.HasPrefix(name, dir) })
		return t.add(fsys, name, inNested)
	})
	return t, err
}

func exists(fsys fs.FS, name string) bool {
	_, err := fs.Stat(fsys, name)
	return err == nil
}

func (t *tree) add(fsys fs.FS, name string, nested bool) error {
	info, err := fs.Stat(fsys, name)
	if err != nil || info.Size() > largestText {
		return err
	}
	data, err := fs.ReadFile(fsys, name)
	if err != nil || bytes.IndexByte(data, 0) >= 0 {
		return err
	}
	t.texts = append(t.texts, text{name, data})
	if nested || path.Ext(name) != ".go" || strings.Contains(name, "testdata/") {
		return nil
	}
	syntax, err := parser.ParseFile(t.fset, name, data, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	t.files = append(t.files, &file{
		path: name, dir: path.Dir(name), test: strings.HasSuffix(name, "_test.go"),
		generated: ast.IsGenerated(syntax), syntax: syntax, source: data,
	})
	return nil
}

// packages returns the files of each directory, without tests.
func (t *tree) packages() map[string][]*file {
	out := map[string][]*file{}
	for _, f := range t.files {
		if !f.test {
			out[f.dir] = append(out[f.dir], f)
		}
	}
	return out
}
