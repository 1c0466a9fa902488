package cli

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"
)

// constants evaluates the constants of this module from their source, because most limits are not
// exported.
type constants struct {
	byDir map[string]map[string]constant.Value
}

func newConstants() *constants { return &constants{byDir: map[string]map[string]constant.Value{}} }

// timeUnits is the only import that limits need. Loading the real imports would take many seconds.
const timeUnits = `package time
type Duration int64
const (Millisecond Duration = 1e6; Second = 1000 * Millisecond; Minute = 60 * Second; Hour = 60 * Minute)`

func (c *constants) Import(path string) (*types.Package, error) {
	if path != "time" {
		return nil, fmt.Errorf("package %s is not loaded", path)
	}
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, "", timeUnits, 0)
	if err != nil {
		return nil, err
	}
	return new(types.Config).Check(path, fset, []*ast.File{file}, nil)
}

// value returns the integer with a name such as internal/keys/filter.maxJSON.
func (c *constants) value(name string) (int64, error) {
	dir, identifier, _ := strings.Cut(name, ".")
	if c.byDir[dir] == nil {
		values, err := c.evaluate(dir)
		if err != nil {
			return 0, err
		}
		c.byDir[dir] = values
	}
	value := c.byDir[dir][identifier]
	if value == nil || value.Kind() != constant.Int {
		return 0, fmt.Errorf("the manual states the limit %s, but the code has no such integer; correct %s", name, tablesFile)
	}
	n, _ := constant.Int64Val(value)
	return n, nil
}

// evaluate returns the values of the package's constants, and of its variables that start with a
// constant value.
func (c *constants) evaluate(dir string) (map[string]constant.Value, error) {
	paths, err := filepath.Glob(filepath.Join(repository, dir, "*.go"))
	if err != nil {
		return nil, err
	}
	fset := token.NewFileSet()
	var files []*ast.File
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}

	// The missing imports cause errors, but a constant that needs one of them only remains unknown.
	config := types.Config{Importer: c, IgnoreFuncBodies: true, Error: func(error) {}}
	info := types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
	pkg, _ := config.Check(dir, fset, files, &info)

	values := map[string]constant.Value{}
	for _, name := range pkg.Scope().Names() {
		if object, ok := pkg.Scope().Lookup(name).(*types.Const); ok {
			values[name] = object.Val()
		}
	}
	for _, variable := range info.InitOrder {
		values[variable.Lhs[0].Name()] = info.Types[variable.Rhs].Value
	}
	return values, nil
}

// formatted returns a template function that applies format to a number, or to the constant that a
// string names.
func (c *constants) formatted(format func(int64) string) func(any) (string, error) {
	return func(arg any) (string, error) {
		if name, ok := arg.(string); ok {
			n, err := c.value(name)
			return format(n), err
		}
		return format(reflect.ValueOf(arg).Int()), nil
	}
}

// formatNumber separates the thousands with commas.
func formatNumber(n int64) string {
	if n < 1000 {
		return strconv.FormatInt(n, 10)
	}
	return fmt.Sprintf("%s,%03d", formatNumber(n/1000), n%1000)
}

// formatSize uses the largest unit that is exact.
func formatSize(bytes int64) string {
	if bytes == 1<<31-1 { // the largest int of all platforms
		return "2 GiB"
	}
	for _, unit := range []struct {
		name string
		size int64
	}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}} {
		if bytes%unit.size == 0 {
			return formatNumber(bytes/unit.size) + " " + unit.name
		}
	}
	return formatNumber(bytes) + " bytes"
}

// formatDuration uses the largest unit that is exact.
func formatDuration(nanoseconds int64) string {
	d := time.Duration(nanoseconds)
	for _, unit := range []struct {
		name string
		size time.Duration
	}{{"days", 24 * time.Hour}, {"h", time.Hour}, {"min", time.Minute}, {"s", time.Second}, {"ms", time.Millisecond}} {
		if d%unit.size == 0 {
			return formatNumber(int64(d/unit.size)) + " " + unit.name
		}
	}
	return d.String()
}

func TestConstants(t *testing.T) {
	c := newConstants()
	if got, err := c.value("internal/cli.maxSuggestions"); err != nil || got != maxSuggestions {
		t.Errorf("maxSuggestions = %d (%v), want %d", got, err, maxSuggestions)
	}
	for _, name := range []string{"internal/cli.nosuch", "internal/cli.rootHelp", "nosuch.limit"} {
		if _, err := c.value(name); err == nil {
			t.Errorf("%s is no integer, but causes no error", name)
		}
	}
}
