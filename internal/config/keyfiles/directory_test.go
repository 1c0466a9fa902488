package keyfiles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/test/harness/oddkeys"
)

func oddEntries(seed uint64) (entries []configfile.Entry) {
	for key, value := range oddkeys.Pairs(seed) {
		entries = append(entries, configfile.Entry{Key: key, Value: value})
	}
	return entries
}

func sortedText(entries []configfile.Entry) string {
	lines := make([]string, len(entries))
	for i, e := range entries {
		lines[i] = fmt.Sprintf("%q=%q", e.Key, e.Value)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// A directory restores all keys and values, also on a file system that ignores the case of letters.
func TestDirectoryIsLossless(t *testing.T) {
	for seed := range uint64(200) {
		entries := oddEntries(seed)
		dir := filepath.Join(t.TempDir(), "config")
		if err := WriteDirectory(t.Context(), dir, entries, io.Discard); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		got, err := ReadDirectory(dir)
		if err != nil || sortedText(got.Entries) != sortedText(entries) || len(got.Ignored) > 0 {
			t.Fatalf("seed %d: %v, ignored %q\ngot\n%s\nwant\n%s", seed, err, got.Ignored, sortedText(got.Entries), sortedText(entries))
		}
		keys := make([]string, len(entries))
		for i := range entries {
			keys[i] = entries[i].Key
		}
		names, err := fileNames(keys)
		if err != nil {
			t.Fatal(err)
		}
		checkPortable(t, seed, names)
	}
}

// checkPortable checks that no two paths, nor a file and a directory, differ only in case.
func checkPortable(t *testing.T, seed uint64, names []string) {
	t.Helper()
	exact := map[string]string{}
	for _, name := range names {
		for i := range len(name) + 1 {
			if i < len(name) && name[i] != '/' {
				continue
			}
			folded := strings.Map(foldCase, name[:i])
			if other, ok := exact[folded]; ok && other != name[:i] {
				t.Errorf("seed %d: the paths %q and %q differ only in case", seed, other, name[:i])
			}
			exact[folded] = name[:i]
		}
		for _, part := range strings.Split(name, "/") {
			if ignoredName(part) || reservedName.MatchString(part) || strings.ContainsAny(part, "<>:\"\\|?*\x00\n") || strings.HasSuffix(part, ".") || strings.HasSuffix(part, " ") {
				t.Errorf("seed %d: the file name %q is not valid on all systems", seed, part)
			}
		}
	}
}

func TestReadDirectory(t *testing.T) {
	dir := t.TempDir()
	for path, value := range map[string]string{
		"port": "8080\n", "db/host": "x", "..data/port": "1", ".git/config": "1", "notes~": "1", "#port#": "1", "db/100%": "\xff\xfea\x00",
	} {
		file := filepath.Join(dir, path)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(value), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.Symlink("port", filepath.Join(dir, "link")), os.Symlink("db", filepath.Join(dir, "copy"))); err != nil {
		t.Fatal(err)
	}
	got, err := ReadDirectory(dir)
	const want = `"copy/100%"="\xff\xfea\x00"
"copy/host"="x"
"db/100%"="\xff\xfea\x00"
"db/host"="x"
"link"="8080\n"
"port"="8080\n"`
	if err != nil || sortedText(got.Entries) != want {
		t.Errorf("got %v\n%s\nwant\n%s", err, sortedText(got.Entries), want)
	}
	if want := []string{"#port#", "..data", ".git", "notes~"}; !slices.Equal(got.Ignored, want) {
		t.Errorf("ignored %q, want %q", got.Ignored, want)
	}
	if err := os.Symlink("..", filepath.Join(dir, "db", "loop")); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadDirectory(dir); err == nil || !strings.Contains(err.Error(), "refers to a directory that contains it") {
		t.Errorf("a link to a parent directory: got %v", err)
	}
	if err := WriteDirectory(t.Context(), dir, nil, io.Discard); !errors.Is(err, ErrNotEmpty) {
		t.Errorf("got %v, want ErrNotEmpty", err)
	}
}

func TestDirectoryRejectsDuplicates(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a", "%61"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := ReadDirectory(dir); err == nil || !strings.Contains(err.Error(), `the key "a" exists already`) {
		t.Errorf("got %v, want an error about two files for the key a", err)
	}
}

func TestWriteDirectoryRejectsLongNames(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "config")
	err := WriteDirectory(t.Context(), dir, []configfile.Entry{{Key: "short"}, {Key: strings.Repeat("x", 300)}}, io.Discard)
	if invalid := (*configfile.KeyError)(nil); !errors.As(err, &invalid) {
		t.Errorf("got %v, want an error that names the key", err)
	}
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Error("the directory exists after an error")
	}
}

// cancelingWriter ends a context at its first write.
type cancelingWriter context.CancelFunc

func (cancel cancelingWriter) Write(p []byte) (int, error) {
	cancel()
	return len(p), nil
}

func TestInterruptedWriteDirectoryLeavesNoFiles(t *testing.T) {
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := WriteDirectory(ctx, dir, []configfile.Entry{{Key: "a/1"}, {Key: "b"}}, cancelingWriter(cancel))
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the directory has %v (%v), want no files", left, err)
	}
}

// FuzzFileNames checks that the name of a file determines the key.
func FuzzFileNames(f *testing.F) {
	f.Add("a/b", "A//")
	f.Add("\xff", "con")
	f.Fuzz(func(t *testing.T, a, b string) {
		if a == "" || b == "" || a == b {
			return
		}
		names, err := fileNames([]string{a, b})
		if err != nil {
			return
		}
		if keyOf(names[0]) != a || keyOf(names[1]) != b {
			t.Errorf("%q and %q: got the names %q", a, b, names)
		}
		checkPortable(t, 0, names)
	})
}

func TestDirectoryBudget(t *testing.T) {
	dir := t.TempDir()
	root, target := filepath.Join(dir, "root"), filepath.Join(dir, "target")
	err := errors.Join(os.Mkdir(root, 0o700), os.Mkdir(target, 0o700))
	for i := range 400 {
		err = errors.Join(err, os.Symlink(target, filepath.Join(root, fmt.Sprint(i))), os.WriteFile(filepath.Join(target, fmt.Sprint(".", i)), nil, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := ReadDirectory(root); err == nil || !strings.Contains(err.Error(), "repeat more than") {
		t.Errorf("got %v, want an error about repeated files", err)
	}
}

func TestEmptyDirectories(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "a", "b"), 0o700); err != nil {
		t.Fatal(err)
	}
	if got, err := ReadDirectory(dir); err != nil || !slices.Equal(got.Empty, []string{filepath.Join("a", "b")}) {
		t.Errorf("got the empty directories %q, %v; want a/b", got.Empty, err)
	}
}
