package configfile

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// oddParts are parts of keys and values that file systems and formats treat in a special way.
var oddParts = []string{
	"/", "//", ".", "..", "a", "A", "b", "a/b", "aux", "CON.txt", "é", "É", "e\u0301", "\xff", "\x00", "\n", "\r\n", " ", "%", "%41", "%2F", "~", "~$x",
	"Thumbs.db", ".git", ":", "\\", "*", "'", "\"", "“", "no", "1e3", "null", "<<", "=", "#", "\t", "\u00a0", "\uFEFF", "\u2028", "ſ", "S", "$HOME", "-", "[1]", "{}", "\ufffd",
}

func oddText(random *rand.Rand, parts int) string {
	var b strings.Builder
	for range random.IntN(parts + 1) {
		b.WriteString(oddParts[random.IntN(len(oddParts))])
	}
	return b.String()
}

// oddEntries returns entries with different random keys.
func oddEntries(seed uint64) (entries []Entry) {
	random := rand.New(rand.NewPCG(seed, 0))
	exists := map[string]bool{"": true}
	for range 1 + random.IntN(30) {
		if key := oddText(random, 4); !exists[key] {
			exists[key] = true
			entries = append(entries, Entry{Key: key, Value: []byte(oddText(random, 3))})
		}
	}
	return entries
}

func sortedText(entries []Entry) string {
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
		if err := WriteDirectory(dir, entries); err != nil {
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

// Encode either returns a file that Parse converts back to the same entries, or names a key.
func TestEncodeIsLossless(t *testing.T) {
	stored := map[Format]int{}
	for _, format := range Formats {
		for seed := range uint64(300) {
			entries := oddEntries(seed)
			if format == Env || seed%2 == 1 { // mostly normal keys and values
				for i := range entries {
					entries[i].Key = fmt.Sprintf("KEY%d", i)
				}
			}
			data, err := Encode(format, entries)
			if invalid := (*KeyError)(nil); errors.As(err, &invalid) {
				continue
			} else if err != nil {
				t.Fatalf("%s, seed %d: the error names no key: %v\n%s", format, seed, err, sortedText(entries))
			}
			got, err := Parse(format, data)
			if err != nil || sortedText(got.Entries) != sortedText(entries) {
				t.Fatalf("%s, seed %d: %v\ngot\n%s\nwant\n%s\nfile\n%s", format, seed, err, sortedText(got.Entries), sortedText(entries), data)
			}
			stored[format]++
		}
		if stored[format] < 10 {
			t.Errorf("%s: only %d of 300 configurations could be stored", format, stored[format])
		}
	}
}

func TestReadDirectory(t *testing.T) {
	dir := t.TempDir()
	for path, value := range map[string]string{
		"port": "8080\n", "db/host": "x", "..data/port": "1", ".git/config": "1", "notes~": "1", "db/100%": "\xff\xfea\x00",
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
	if want := []string{"..data", ".git", "notes~"}; !slices.Equal(got.Ignored, want) {
		t.Errorf("ignored %q, want %q", got.Ignored, want)
	}
	if err := os.Symlink("..", filepath.Join(dir, "db", "loop")); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadDirectory(dir); err == nil || !strings.Contains(err.Error(), "refers to a directory that contains it") {
		t.Errorf("a link to a parent directory: got %v", err)
	}
	if err := WriteDirectory(dir, nil); !errors.Is(err, ErrNotEmpty) {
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
	err := WriteDirectory(dir, []Entry{{Key: "short"}, {Key: strings.Repeat("x", 300)}})
	if invalid := (*KeyError)(nil); !errors.As(err, &invalid) {
		t.Errorf("got %v, want an error that names the key", err)
	}
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Error("the directory exists after an error")
	}
}

// FuzzParse checks that no input causes a panic, and that Encode can store what Parse returns.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{"a: [1, {b: c}]\n<<: {x: y}\n", `{"a": {"b": [null, 1e3]}}`, "[a]\nb = 1\n[[c]]\nd.e = 'x'\n", "A='x'\nexport B=\"\\n\" # c\n"} {
		for i := range Formats {
			f.Add(i, []byte(seed))
		}
	}
	f.Fuzz(func(t *testing.T, format int, data []byte) {
		if format < 0 || format >= len(Formats) {
			return
		}
		file, err := Parse(Formats[format], data)
		entries := file.Entries
		if err != nil || len(entries) == 0 {
			return
		}
		invalid := (*KeyError)(nil)
		if _, err := Encode(Formats[format], entries); err != nil && !errors.As(err, &invalid) {
			t.Errorf("%s: %v\n%s", Formats[format], err, sortedText(entries))
		}
	})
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
