package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"slices"
	"strings"
	"testing"
)

// release has the sources of some packages, each before those that import it.
const release = `
package inner
type Settings struct{ Limit int }
// moved
----
package resolver
----
package unshown
----
package kv
import "inner"
type Store interface{ Get(key string) Entry }
type Option func(*inner.Settings)
type Revision int64
type Entry struct{ Value []byte; Revision Revision; Unshown int }
type Unreachable struct{ Value []byte }
type Box[T any] struct{ Value T }
func Limit(n int) Option { return nil }
func Wrap[T any](value T) *Box[T] { return nil }
func Read(s Store) {}
func Helper() {}
var _ inner.Settings
----
package client
import "kv"
type Config struct{ Address string; Debug bool }
type Client struct{}
func New(c Config, options ...kv.Option) *Client { return nil }
func (*Client) Get(key string) kv.Entry { panic(0) }
func (*Client) Stats() kv.Unreachable { panic(0) }
`

var manual = []string{
	"c := client.New(client.Config{Address: a})\nkv.Read(c)\nfmt.Println(c.Get(key).Value, kv.Wrap(1))\n" +
		"The option `Limit` sets a limit, and the field `Revision` has the revision. See also `resolver`.",
	"In Python, `Helper` calls client.Stats().",
}

type importer api

func (i importer) Import(name string) (*types.Package, error) { return i[name], nil }

func compile(t *testing.T, sources string) api {
	t.Helper()
	fset, all := token.NewFileSet(), api{}
	for source := range strings.SplitSeq(sources, "----") {
		file, err := parser.ParseFile(fset, "", source, 0)
		if err != nil {
			t.Fatal(err)
		}
		name, config := file.Name.Name, types.Config{Importer: importer(all)}
		all[name], err = config.Check(path.Join(module, name), fset, []*ast.File{file}, nil)
		if err != nil {
			t.Fatal(err)
		}
	}
	delete(all, "inner") // not public
	return all
}

// changesAfter replaces pairs of texts in the release, and compares the result with it.
func changesAfter(t *testing.T, edits ...string) []change {
	t.Helper()
	released := compile(t, release)
	facts, err := parseList(strings.Join(record(released, findShown(released, manual)), "\n"))
	if err != nil {
		t.Fatal(err)
	}
	sources := release
	for edit := range slices.Chunk(edits, 2) {
		if !strings.Contains(sources, edit[0]) {
			t.Fatalf("the sources do not contain %q", edit[0])
		}
		sources = strings.ReplaceAll(sources, edit[0], edit[1])
	}
	return compare(facts, compile(t, sources))
}

func TestCompare(t *testing.T) {
	const config = "type Config struct{ Address string; Debug bool }"
	for _, c := range []struct {
		name  string
		edits []string
		want  []string
	}{
		{"no change", nil, nil},
		{"package that is not shown", []string{"package unshown", "package other"}, nil},
		{"function that is not shown", []string{"func Helper() {}", ""}, nil},
		{"fields that are not shown", []string{"; Unshown int", "", "Debug bool", "Debug int"}, nil},
		{"method that is not shown", []string{"Stats()", "Statistics()"}, nil},
		{"shown member of an unreachable type", []string{"Unreachable struct{ Value []byte }", "Unreachable int"}, nil},
		{"names of parameters", []string{"key string", "name string", "[T any](value T) *Box[T]", "[V any](v V) *Box[V]"}, nil},
		{"name of a type that is only reachable", []string{"Entry", "Item"}, nil},
		{"form of an option", []string{"func(*inner.Settings)", "interface{ apply() }"}, nil},
		{"move with an alias", []string{"type Revision int64", "type Revision = inner.Rev", "// moved", "type Rev int64"}, nil},

		{"function", []string{"func Read(s Store) {}", ""}, []string{"kv.Read"}},
		{"function without its package", []string{"Limit(n int)", "Limit(n uint)"}, []string{"kv.Limit"}},
		{"variadic parameter", []string{"...kv.Option", "[]kv.Option"}, []string{"client.New"}},
		{"key of a literal", []string{"Address string", "Addresses []string"}, []string{"client.Config.Address"}},
		{"field of a renamed type", []string{"Entry", "Item", "Value []byte; ", ""}, []string{"kv.Entry.Value"}},
		{"field of a generic type", []string{"Value T", "Value *T"}, []string{"kv.Box.Value"}},
		{"underlying type", []string{"Revision int64", "Revision string"}, []string{"kv.Revision"}},
		{"other type of the module", []string{"New(c Config", "New(c kv.Entry"}, []string{"client.New"}},
		{"new method of an interface", []string{"interface{ Get", "interface{ Put(); Get"}, []string{"client.Client"}},
		{"move without an alias", []string{config, "", "func Helper() {}", config, "c Config", "c kv.Config"}, []string{"client.Config"}},
		{"package without shown names", []string{"package resolver", "package names"}, []string{"resolver"}},
		{"package", []string{"package client", "package remote"}, []string{"client"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			changes := changesAfter(t, c.edits...)
			var got []string
			for _, change := range changes {
				got = append(got, change.name)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got the changes %q, want those of %q", changes, c.want)
			}
		})
	}
}

func TestChangelog(t *testing.T) {
	changes := changesAfter(t, "func Read(s Store) {}", "")
	for section, isNamed := range map[string]bool{
		"### Upgrade from 1\n- Replace `kv.Read` by `Get`.": true,
		"- Replace kv.Read by `Get`.":                       false,
		"- `kv.ReadAll` and `Read` are gone.":               false,
		"\n## 1\n- `kv.Read` is new.":                       false,
	} {
		err := unnamed(changes, "# Changelog\n\n## 2\n"+section)
		switch {
		case isNamed && err != nil:
			t.Errorf("%q: got the error %v, want none", section, err)
		case !isNamed && (err == nil || !strings.Contains(err.Error(), "write `kv.Read`")):
			t.Errorf("%q: got the error %v, want one that says what to write", section, err)
		}
	}
}

func TestEmptyListIsAnError(t *testing.T) {
	if facts, err := parseList(""); err == nil {
		t.Errorf("got the facts %v, want an error", facts)
	}
}
