package configfile

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

// repeat returns the texts for the numbers from 1 to n. In format, %[1]d is the number and %[2]d
// the previous one.
func repeat(format string, n int) string {
	var b strings.Builder
	for i := 1; i <= n; i++ {
		fmt.Fprintf(&b, format, i, i-1)
	}
	return b.String()
}

func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// TestBudget checks that no reader needs much memory for a small file.
func TestBudget(t *testing.T) {
	need.Long(t)
	const large, many, deep = "more than 1", "more than 1,000,000 values", "more than 10,000 levels"
	long := strings.Repeat("x", 100_000)
	tenfold := repeat("a%[1]d: &a%[1]d ["+strings.Repeat("*a%[2]d,", 10)+"]\n", 5)
	cases := map[Format][]struct{ name, input, want string }{
		YAML: {
			{"aliases of a text", "a0: &a0 " + long + "\n" + tenfold, large},
			{"aliases of binary data", "a0: &a0 !!binary " + long + "\n" + tenfold, large},
			{"aliases of escapes", `a0: &a0 "` + strings.Repeat(`\0`, 1000) + "\"\n" + tenfold, large},
			{"aliases of a name", "a0: &a0\n  ? " + long + "\n  : 1\n" + tenfold, large},
			{"aliases of lists", "a0: &a0 [" + strings.Repeat("[],", 20) + "]\n" + tenfold, many},
			{"merge keys", "a: &a {" + repeat("k%[1]d: 1,", 2000) + "}\nb: {<<: [" + strings.Repeat("*a,", 2000) + "]}", many},
			{"list in itself", "a: &a [*a]", "refers to a value that contains it"},
			{"map in itself", "a: &a {<<: *a}", "refers to a value that contains it"},
			{"deep aliases", "a: &a " + strings.Repeat("[", 6000) + strings.Repeat("]", 6000) +
				"\nb: " + strings.Repeat("[", 6000) + "*a" + strings.Repeat("]", 6000), deep},
			{"long name", "? " + long + "\n: {" + repeat("k%[1]d: 1,", 5000) + "}", large},
			{"deep lists", "a: " + strings.Repeat("[", 20_000), "depth"},
			{"normal aliases", "a: &a " + long + "\n" + repeat("k%[1]d: *a\n", 100), ""},
		},
		JSON: {
			{"long name", `{"` + long + `": {` + repeat(`"k%[1]d": 1,`, 5000) + `"z": 1}}`, large},
			{"deep maps", strings.Repeat(`{"a":`, 200_000), "depth"},
			{"normal depth", strings.Repeat(`{"aaaaaaaaaaaaaaaaaaaa":`, 9000) + "1" + strings.Repeat("}", 9000), ""},
		},
		TOML: {
			{"deep header", "[a" + strings.Repeat(".a", 200_000) + "]\nb = 1\n", deep},
			{"deep name", "a" + strings.Repeat(".a", 200_000) + " = 1\n", deep},
			{"deep inline tables", strings.Repeat("a"+strings.Repeat(".a", 200)+" = {", 200) + strings.Repeat("}", 200), deep},
			{"long name", "[" + long + "]\n" + repeat("k%[1]d = ''\n", 5000), large},
			{"late error", repeat("k%[1]d = ''\n", 50_000) + "=", "line 50001: "},
		},
		Properties: {{"continued lines", "a=" + strings.Repeat("\\u00e9\\\n", 100_000), ""}, {"documents", repeat("k%[1]d=1\n#---\n", 20_000), "second document"}},
		Env:        {{"quoted values", repeat("K%[1]d='value'\n", 20_000), ""}},
	}
	for _, format := range Formats {
		if len(cases[format]) == 0 {
			t.Errorf("no cases for the format %s", format)
		}
		for _, c := range cases[format] {
			readers := map[string]func() error{"Parse": func() error { _, err := Parse(format, []byte(c.input)); return err }}
			if format == YAML {
				path := filepath.Join(t.TempDir(), "settings.yaml")
				if err := os.WriteFile(path, []byte(c.input), 0o600); err != nil {
					t.Fatal(err)
				}
				readers["ReadSettings"] = func() error { _, err := ReadSettings(path); return err }
			}
			for name, read := range readers {
				var err error
				used := allocated(func() { err = read(); DocumentFormat([]byte(c.input)) })
				if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) || used > 200<<20 {
					t.Errorf("%s, %s, %s: got %.200v with %d MiB; want %q", name, format, c.name, err, used>>20, c.want)
				}
			}
		}
	}
}

func TestReadAll(t *testing.T) {
	if data, err := ReadAll(strings.NewReader("abc"), 3); string(data) != "abc" || err != nil {
		t.Errorf("got %q, %v; want abc", data, err)
	}
	if data, err := ReadAll(strings.NewReader("abcd"), 3); err == nil {
		t.Errorf("got %q, want an error", data)
	}
}
