package vfs

import (
	"errors"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

// listTree returns all paths below dir. A directory ends with a slash.
func listTree(fsys FS, root, dir string) (paths []string) {
	names, _ := fsys.ReadDir(path.Join(root, dir))
	for _, name := range names {
		name = path.Join(dir, name)
		if _, err := fsys.ReadDir(path.Join(root, name)); err != nil {
			paths = append(paths, name)
			continue
		}
		paths = append(paths, name+"/")
		paths = append(paths, listTree(fsys, root, name)...)
	}
	return paths
}

// runCommand executes a command such as "mv a b" in the directory root.
func runCommand(fsys FS, root, command string) error {
	words := strings.Fields(command)
	name := path.Join(root, words[1])
	switch words[0] {
	case "mkdir":
		return fsys.MkdirAll(name)
	case "mv":
		return fsys.Rename(name, path.Join(root, words[2]))
	case "rm":
		return fsys.Remove(name)
	case "sync":
		return fsys.SyncDir(name)
	}
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	return f.Close()
}

func TestMemChangesDirectoriesLikeOS(t *testing.T) {
	need.That(t, runtime.GOOS != "windows", "a system that renames directories by the rules of POSIX")
	mem, root := new(Mem), t.TempDir()
	for _, command := range []string{
		"mkdir a/b", "touch a/b/f", "touch g", "mv g a/g", "mv a c", "rm a", "rm c", "mv c c/b/d", "mkdir e", "mv c/b e", "mv c/g e",
		"mv e c/g", "mv c/b e/b", "mv c/g e/b/f", "mv e x/y", "mkdir e/b/f/h", "touch e", "rm c", "rm e/b/f", "rm e/b",
	} {
		got, want := runCommand(mem, "/", command), runCommand(OS(), root, command)
		if (got == nil) != (want == nil) || errors.Is(got, fs.ErrNotExist) != errors.Is(want, fs.ErrNotExist) {
			t.Fatalf("%s: error %v, want %v", command, got, want)
		}
		if got, want := listTree(mem, "/", ""), listTree(OS(), root, ""); !slices.Equal(got, want) {
			t.Fatalf("%s: paths %q, want %q", command, got, want)
		}
	}
}

func TestMemCrashAfterChangesOfDirectories(t *testing.T) {
	for commands, want := range map[string][]string{
		"mv a/f b/f":                       {"a/ a/f b/", "a/ b/ b/f"},
		"mv a/f b/f; sync b":               {"a/ b/ b/f"},
		"mv a/f b/f; sync .":               {"a/ a/f b/", "a/ b/ b/f"},
		"mv a b/c":                         {"a/ a/f b/", "b/ b/c/ b/c/f"},
		"mv a c; mkdir a":                  {"a/ b/ c/ c/f"},
		"mv a c; touch c/g; sync c":        {"a/ a/f a/g b/", "b/ c/ c/f c/g"},
		"mv a/f b/f; rm a":                 {"a/ a/f b/", "a/ b/ b/f", "b/ b/f"},
		"mv a/f b/f; mv b/f f":             {"a/ a/f b/", "a/ b/ b/f", "a/ b/ f"},
		"mv a/f a/g; mv a/g b/g; sync b":   {"a/ b/ b/g"},
		"rm a/f; rm a":                     {"a/ a/f b/", "a/ b/", "b/"},
		"rm a/f; rm a; sync .":             {"b/"},
		"mv a/f b/f; touch a/f; rm b/f":    {"a/ a/f b/", "a/ a/f b/ b/f", "a/ b/", "a/ b/ b/f"},
		"mv b c; mv a/f c/f; sync c; rm a": {"a/ b/ b/f", "a/ c/ c/f", "b/ b/f", "c/ c/f"},
	} {
		results := map[string]bool{}
		for seed := range uint64(200) {
			mem := new(Mem)
			for command := range strings.SplitSeq("mkdir a; mkdir b; touch a/f; sync a; "+commands, "; ") {
				if err := runCommand(mem, "/", command); err != nil {
					t.Fatalf("%s: %v", command, err)
				}
			}
			mem.Crash(rand.New(rand.NewPCG(seed, 0)))
			results[strings.Join(listTree(mem, "/", ""), " ")] = true
		}
		if got := slices.Sorted(maps.Keys(results)); !slices.Equal(got, want) {
			t.Errorf("%s: a crash leaves %q, want %q", commands, got, want)
		}
	}
}

func TestMemCrashAfterExchange(t *testing.T) {
	if err := Exchange(new(Mem), "a", "b"); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("error %v without CanExchange", err)
	}
	results := map[string]bool{}
	for seed := range uint64(50) {
		mem := &Mem{CanExchange: true}
		if err := errors.Join(mem.WriteFile("a", []byte("1")), mem.WriteFile("b", []byte("2")), Exchange(mem, "a", "b")); err != nil {
			t.Fatal(err)
		}
		mem.Crash(rand.New(rand.NewPCG(seed, 0)))
		a, _ := mem.ReadFile("a")
		b, _ := mem.ReadFile("b")
		results[string(a)+string(b)] = true
	}
	if got := slices.Sorted(maps.Keys(results)); !slices.Equal(got, []string{"12", "21"}) {
		t.Errorf("a crash leaves the contents %q", got)
	}
}
