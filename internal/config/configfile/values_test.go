package configfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/concord-kv/concord/test/harness/oddkeys"
)

// positions contains, for each format, files with one value (%s) in each position, and the expected
// entry.
var positions = map[Format][][2]string{
	YAML: {{"a: %s\n", "a=%s"}, {"a:\n  b: %s\n", "a/b=%s"}, {"a:\n- %s\n", "a=[%s]"}, {"a:\n- b: %s\n", `a=[{"b":%s}]`}, {"<<:\n  a: %s\n", "a=%s"}},
	JSON: {{`{"a": %s}`, "a=%s"}, {`{"a": {"b": %s}}`, "a/b=%s"}, {`{"a": [%s]}`, "a=[%s]"}, {`{"a": [{"b": %s}]}`, `a=[{"b":%s}]`},
		{"{\"a\": /* , */%s, // ]\n}", "a=%s"}, {`{"a": [%s,]}`, "a=[%s]"}},
	TOML:       {{"a = %s\n", "a=%s"}, {"[a]\nb = %s\n", "a/b=%s"}, {"a = [%s]\n", "a=[%s]"}, {"[[a]]\nb = %s\n", `a=[{"b":%s}]`}},
	Properties: {{"a=%s\n", "a=%s"}, {"a : %s", "a=%s"}, {"a \\\n  %s\n", "a=%s"}, {"%s=a\n", "%s=a"}},
	Env:        {{"a=%s\n", "a=%s"}, {"export a=%s # comment\n", "a=%s"}},
}

// TestValuesInAllPositions checks that a value arrives unchanged or causes an error, wherever it
// is.
func TestValuesInAllPositions(t *testing.T) {
	const fails = "an error"
	type value struct{ input, text, inList string } // inList is "" for text as a JSON string
	values := map[Format][]value{
		YAML: {
			{`"a\/b"`, "a/b", ""}, {`'a\/b'`, `a\/b`, ""}, {`a\/b`, `a\/b`, ""}, {`"a\\/b"`, `a\/b`, ""}, {`"a\\\/b"`, `a\/b`, ""},
			{`"\ud83d\ude00"`, "😀", ""}, {`'\ud83d\ude00'`, `\ud83d\ude00`, ""}, {`"\ud800"`, fails, ""}, {"\"a\u0085b\"", "a\u0085b", ""},
			{"\"a \u2028 b\"", fails, ""}, {"'a \u2029b'", fails, ""}, {"a\u2028    b", fails, ""}, {"1 # c\u2028c: 2", fails, ""},
			{"!!binary //79", "\xff\xfe\xfd", fails}, {"!!binary YQ==", "a", ""}, {"!!null x", fails, ""}, {"!secret", fails, ""},
			{"True", "True", "true"}, {".5", ".5", "0.5"}, {"-.5", "-.5", "-0.5"}, {"5.", "5.", "5.0"}, {"0xFF", "0xFF", "255"}, {"'+7'", "+7", ""},
			{"0644", "0644", ""}, {".inf", ".inf", ""}, {"!!str 1", "1", ""}, {"1\u00a0# comment", fails, ""},
			{"18446744073709551616", "18446744073709551616", "18446744073709551616"},
			{"! 12", "12", ""}, {"! null", "null", ""}, {"&x ! true", "true", ""}, {"! &x ~", "~", ""}, {"&x 12", "12", "12"},
			{"&x?y z", "z", ""}, {"&x:y", fails, ""}, {"!!str &x:y z", fails, ""}, {"&x :y", ":y", ""}, {"?x", "?x", ""}, {"'a? \\?'", `a? \?`, ""},
			{"1e999", "1e999", "1e999"}, {"! 1e999", "1e999", ""}, {"!<!> 1", "1", ""}, {"\u2066x", fails, ""}, {"\"a\ufeffb\"", "a\ufeffb", ""},
		},
		JSON: {
			{`"\ud83d\ude00"`, "😀", ""}, {`"\\ud800"`, `\ud800`, ""}, {`"\\ufffd\ud800"`, fails, ""}, {`"\ude00\ud83d"`, fails, ""},
			{`"/* a */ // b,]"`, "/* a */ // b,]", ""}, {`"\\"`, `\`, ""},
			{`"\ufffd"`, "\ufffd", ""}, {"1e999", "1e999", "1e999"}, {"18446744073709551616", "18446744073709551616", "18446744073709551616"},
		},
		TOML: {{`"\ud800"`, fails, ""}, {"9223372036854775808", fails, ""}, {"nan", "nan", ""}, {"0o644", "0o644", "420"},
			{"1_000", "1_000", "1000"}, {"+7", "+7", "7"}, {"+1_0.50", "+1_0.50", "10.50"}, {"07:30:00", "07:30:00", ""}},
		Properties: {
			{`\ud83d\ude00`, "😀", ""}, {`\ud800`, fails, ""}, {`\ude00\ud83d`, fails, ""}, {`\u+0e9`, fails, ""}, {`\\u00e9`, `\u00e9`, ""},
			{`\u0000\t\r\n`, "\x00\t\r\n", ""}, {`\ x\ `, " x ", ""}, {`a#b`, "a#b", ""}, {"«x»", "«x»", ""}, {"\u00a0x", fails, ""},
		},
		Env: {
			{"#1e90ff", "#1e90ff", ""}, {"#", "#", ""}, {"# text", fails, ""}, {"x\u00a0", fails, ""}, {"1\rb=2", fails, ""},
			{"\rb=2", fails, ""}, {"1 # c\rb=2", fails, ""}, {"'1' # c\rb=2", fails, ""}, {"1\n# c\rb=2", fails, ""},
			{"\"\\`a\\\nb\"", "`ab", ""}, {`"\n"`, "\n", ""},
		},
	}
	for _, format := range Formats {
		if len(positions[format]) == 0 || len(values[format]) == 0 {
			t.Errorf("no cases for the format %s", format)
		}
		all := values[format]
		for _, n := range strings.Fields(`9223372036854775807 -9223372036854775808 9007199254740993 -0 -0.0 1.10 5e-324
			1.7976931348623157e308 0.10000000000000000000001 true`) {
			all = append(all, value{n, n, n})
		}
		for _, v := range all {
			for _, position := range positions[format] {
				want := v.text
				if strings.Contains(position[1], "[") && want != fails {
					quoted, _ := json.Marshal(want)
					want = v.inList
					if want == "" {
						want = string(quoted)
					}
				}
				input := fmt.Sprintf(position[0], v.input)
				got, err := Parse(format, []byte(input))
				if (err != nil) != (want == fails) || err == nil && text(got.Entries) != fmt.Sprintf(position[1], want) {
					t.Errorf("%s, %q: got %q, %v; want %q", format, input, text(got.Entries), err, want)
				}
			}
		}
	}
}

func TestYAMLSyntax(t *testing.T) {
	for input, want := range map[string]string{
		"# comment\n%YAML 1.2\n---\na: 1\n":          "a=1",
		"---\na: 1\n---\n":                           "a=1",
		"---\n# comment\n---\na: 1\n...\n":           "a=1",
		"a: |\n  %YAML 1.2\n  \\/\n":                 "a=%YAML 1.2\n\\/\n",
		"a: {null: 1, ~: 2, \"\\/\": 3}\n":           "a/null=1;a/~=2;a//=3",
		"a: \"x\u2028y \\L\" # c\u2029\n":            "a=x\u2028y \u2028",
		"a: 1\nb: |\n  x\u2029  y\n":                 "line 3: the invisible character U+2029",
		"a: !x\\/y\n":                                `line 1: unknown type;`,
		"é: [ü, \"\\/\", ! 1, 2]\r\nb: ! ~\r\n":      `é=["ü","/","1",2];b=~`,
		"a: [{null: 1}]\n":                           `a=[{"null":1}]`,
		"a: Note:\u00a0text\n":                       "a=Note:\u00a0text",
		"a: [{!!binary /w==: 1}]\n":                  "line 1: a list is stored as JSON",
		"a: 1\nb: 2\nc: 3\nd: *star\ne: 5\n":         "line 4: unknown anchor",
		"a: 1\nb: 2\nc: \x01\nd: 4\n":                "line 3: control characters",
		"x: 0\na:\n  b: 1\n  c: 2\n  - d\ne: 5\n":    "line 5: did not find expected key",
		"a: \"x\n  y\"\nb: 'open\nc: 3\n":            "line 3: found unexpected end",
		"a: \"x\u00a0y\"\nb: c: d\n":                 "line 2: mapping values",
		"a:\u00a01\n\n\nb: 2\n":                      "line 1: the line contains the invisible character U+00A0",
		"a:\u00a01\n":                                "line 1: the line contains the invisible character U+00A0",
		"db:\n  host:\u00a0x\n":                      "line 2: the line contains the invisible character U+00A0",
		"hosts:\n  -\u00a0a\n":                       "line 2: the line contains the invisible character U+00A0",
		"hosts:\n  - name:\u00a0a\n":                 "line 2: the line contains the invisible character U+00A0",
		"\xff\xfea\x00:\x00 \x00\n\x00b\x00\x00\xd8": "line 2: the line contains an incomplete UTF-16 character",
		"\xff\xfea\x00:\x00 \x001\x002":              "line 1: the line contains an incomplete UTF-16 character",
	} {
		got, err := Parse(YAML, []byte(input))
		if err == nil && text(got.Entries) != want || err != nil && !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %q, %v; want %q", input, text(got.Entries), err, want)
		}
	}
}

// TestYAMLVersions has the syntax that YAML 1.2 and the library, or common programs, read
// differently.
func TestYAMLVersions(t *testing.T) {
	const maps = "a: &a {x: 1}\nb: &b {x: 2}\nc:\n  <<: *a\n"
	for _, c := range [][2]string{
		{"a: [?x, /p?q=1, why?, ? y]\n", `a=["?x","/p?q=1","why?",{"y":null}]`},
		{"a: {?x: 1, ? y : 2}\n? b\n: 3\n", "a/?x=1;a/y=2;b=3"},
		{"a: &x?y 1\nb: *x?y\n", "a=1;b=1"},
		{"a: *x?y\n", "line 1: unknown anchor"},
		{"a: 1\nb: [C:, D]\n", `line 2: a word with a colon can be a text or a name`},
		{"a: [&x :b]\n", "line 1: the name is empty"},
		{"a: {b:}\n", `line 1: a word with a colon can be a text or a name`},
		{"a: {b: , c:: 1, 'd:': 2}\n", "a/b=;a/c:=1;a/d:=2"},
		{"a: [::1]\n", "line 1: did not find expected node content; write a text that starts with a colon"},
		{"a: 1\n\ufeff# c\nb: 2\n", "line 2: the line contains the invisible character U+FEFF"},
		{"\ufeff\ufeffa: [! 1]\n", `a=["1"]`},
		{maps + "  <<: *b\n", `line 5: the << in line 4 also sets "x"`},
		{maps + "  <<: *b\n  x: 3\n", "a/x=1;b/x=2;c/x=3"},
		{maps + "  <<: {x: 1, y: 4}\n", "a/x=1;b/x=2;c/x=1;c/y=4"},
		{"a:\n  <<: [{x: 1}, {x: 2}]\n", "a/x=1"},
	} {
		got, err := Parse(YAML, []byte(c[0]))
		if err == nil && text(got.Entries) != c[1] || err != nil && !strings.HasPrefix(err.Error(), c[1]) {
			t.Errorf("%q: got %q, %v; want %q", c[0], text(got.Entries), err, c[1])
		}
	}
}

// The result must not depend on the position of U+FEFF in the buffer of the library, which reads
// 512 bytes at a time.
func TestYAMLByteOrderMarkInValue(t *testing.T) {
	for size := 490; size < 520; size++ {
		value := strings.Repeat("x", size) + "\ufeff"
		got, err := Parse(YAML, []byte("a: '"+value+"'\nport: 1\n"))
		if want := "a=" + value + ";port=1"; err != nil || text(got.Entries) != want {
			t.Errorf("%d bytes: got %q, %v", size, strings.TrimLeft(text(got.Entries), "a=x"), err)
		}
	}
}

func TestWarnings(t *testing.T) {
	const empty, comment = `line 2: the map "a/b" is empty`, `line 2: the text that starts with # is not stored in "b"`
	for _, c := range []struct {
		format      Format
		input, want string
	}{
		{YAML, "a:\n  b: {}\n", empty}, {JSON, "{\"a\":\n{\"b\": {}}}", empty}, {TOML, "x = 1\n[a.b]\n", empty}, {TOML, "[a]\nb = {}\n", empty},
		{YAML, "a: 1\nb: #1e90ff\nc: 2\n", comment}, {YAML, "a: 1\nb: #1e90ff\n", comment},
		{YAML, "a: {b/c: {d: 1}, e/f: {d: 1}}", `line 1: the name of the map "b/c"`}, {YAML, "b/c: 1", ""},
		{YAML, "a: {b/c: 1}", `line 1: the name of the value "b/c"`},
		{Env, "a=x:${B}@y\nb=${C}\n", `line 1: ${...} in "a"`}, {Env, "a='${B}'\nb=\"\\${B}\"\nc=1 # ${B}\n", ""},
		{Env, "a=1\nb= #1e90ff\n", comment}, {Env, "a=1\nb='x'#y\n", comment},
		{Properties, "a=1\na=2\n", `line 2: this value of "a" replaces the value in line 1`}, {Properties, "a=1\na=1\nb=\\:\n", ""},
		{Properties, "a=1\nb=C:\\dir\\sub\n", "line 2: the backslash before d is not stored"},
		{YAML, "a: 1\nb: &secret\n", `line 2: the text that starts with & is not stored in "b"`},
		{YAML, "b:\n- #1e90ff\n- x\n", comment}, {YAML, "b:\n- c: #1e90ff\n", comment}, {YAML, "b:\n- #\n- # none\n- #map\n  c: 1\n", ""},
		{YAML, "a: {}\nb: {}\nc: {}\n", `line 1: the map "a" and 2 more are empty`}, {YAML, "a: 0644\nb: ['0644']\n", ""},
		{YAML, "a: [{b: 0644}]\n", `line 1: the list "a" stores a number as text`}, {TOML, "a = [inf]\n", `line 1: the list "a" stores a number as text`},
		{YAML, "b: >5\n", "line 1: the text that starts with > is not stored"}, {YAML, "a: |\n\n# next\nb: []\n", ""},
		{YAML, "b: {port:80}\n", `line 1: a name with a colon has no value in "b/port:80"`}, {YAML, "b:80:\nc: ''\n", ""},
		{Properties, "a=1\n# title\n#---\nb=2\n", "line 3: #--- is next to a comment"},
		{Properties, "a=1\n!---\n! title\nb=2\n", "line 2: !--- is next to a comment"},
		{YAML, "a: [{}]\nb: # none\nc: 1 #one\nd: #map\n  e: []\n", ""}, {Env, "a= # none\nb=1 #one\n", ""}, {JSON, "{}", ""},
	} {
		got, err := Parse(c.format, []byte(c.input))
		if all := strings.Join(got.Warnings, "\n"); err != nil || len(got.Warnings) != min(1, len(c.want)) || !strings.HasPrefix(all, c.want) {
			t.Errorf("%s, %q: got %q, %v; want %q", c.format, c.input, all, err, c.want)
		}
	}
}

// syntaxParts are parts of texts that have a meaning in one of the formats or in shells.
var syntaxParts = slices.Concat(oddkeys.Parts, []string{
	"«", "»", "`", "`touch ran`", "$(touch ran)", "!", "&", "|", ">", "? ", ": ", "- ", " #", "---", "...", "%YAML 1.2", "```", "\r", "\\\n", "\\/",
	`\n`, `\ud83d\ude00`, "😀", "\u0085", "\u2029", "\u200b", "\x7f", "\x01", "\x1b", "\uffff", "'''", `"""`, "0644", "-0", ".inf", "2026-01-02",
	"18446744073709551616", "\n", "\n", "  ", strings.Repeat("long ", 40), strings.Repeat("d/", 60),
})

// randomEntries returns entries that the format must be able to represent.
func randomEntries(format Format, seed uint64) (entries []Entry) {
	random := rand.New(rand.NewPCG(seed, 1))
	next := func() (text string) {
		for range random.IntN(5) {
			part := syntaxParts[random.IntN(len(syntaxParts))]
			if format == YAML || utf8.ValidString(part) && (format != Env || part != "\x00") {
				text += part
			}
		}
		return text
	}
	exists := map[string]bool{"": true}
	for i := range 20 {
		key := fmt.Sprint("KEY", i)
		if format != Env {
			key = next()
		}
		if !exists[key] {
			exists[key] = true
			entries = append(entries, Entry{Key: key, Value: []byte(next())})
		}
	}
	return entries
}

// TestRoundTrip checks that YAML stores all keys and values, and that the other formats store all
// texts.
func TestRoundTrip(t *testing.T) {
	for _, format := range Formats {
		for seed := range uint64(500) {
			entries := randomEntries(format, seed)
			data, err := Encode(format, entries)
			if invalid := (*KeyError)(nil); errors.As(err, &invalid) {
				entries = slices.DeleteFunc(entries, func(e Entry) bool { return e.Key != invalid.Key })
			}
			if err != nil {
				t.Fatalf("%s, seed %d: %v\n%s", format, seed, err, sortedText(entries))
			}
			got, err := Parse(format, data)
			got.Warnings = slices.DeleteFunc(got.Warnings, func(w string) bool { return strings.Contains(w, "a program that nests") })
			if err != nil || sortedText(got.Entries) != sortedText(entries) || len(got.Warnings) > 0 {
				t.Fatalf("%s, seed %d: %v, %q\ngot\n%s\nwant\n%s", format, seed, err, got.Warnings, sortedText(got.Entries), sortedText(entries))
			}
		}
	}
}

// TestShellsReadEnv checks that shells read the same values from a .env file, and run no command in
// it.
func TestShellsReadEnv(t *testing.T) {
	entries := []Entry{{Value: []byte("it's `touch ran` x")}, {Value: []byte("it's\ntwo lines")}, {Value: []byte("a\r\nb\r")}}
	for seed := range uint64(100) {
		entries = append(entries, randomEntries(Env, seed)...)
	}
	script := ". ./app.env\n"
	for i := range entries {
		entries[i].Key = fmt.Sprint("KEY", i)
		script += fmt.Sprintf("printf '%%s\\0' \"$KEY%d\"\n", i)
	}
	data, err := Encode(Env, entries)
	dir := t.TempDir()
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, "app.env"), data, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, shell := range []string{"sh", "bash"} {
		cmd := exec.CommandContext(t.Context(), shell)
		cmd.Dir, cmd.Stdin = dir, strings.NewReader(script)
		out, err := cmd.CombinedOutput()
		values := strings.Split(string(out), "\x00")
		if err != nil || len(values) != len(entries)+1 {
			t.Fatalf("%s: %v, %d values", shell, err, len(values)-1)
		}
		for i, e := range entries {
			if values[i] != string(e.Value) {
				t.Errorf("%s: got %q, want %q", shell, values[i], e.Value)
			}
		}
		if _, err := os.Stat(filepath.Join(dir, "ran")); err == nil {
			t.Fatalf("%s has run a command in a value", shell)
		}
	}
}

func TestDocuments(t *testing.T) {
	for value, want := range map[string]Format{
		`{"a": 1}`: JSON, "\uFEFF[1]\n": JSON, "a: 1": YAML, "- a": YAML, "a: !Ref b\n---\nc: 2\n": YAML, "text\n---\na: 1": YAML,
		"%YAML 1.2\n---\na: \"\\/\"": YAML, "a: &a [*a]": YAML,
		`{"a": 1, "a": 2}`: "",
		"":                 "", "\n": "", "# comment": "", "hello": "", "5": "", "null": "", "---": "", "a: 1\n---\nb: [": "", "a: 1\n---\nb: 1\nb: 2": "",
	} {
		if got := DocumentFormat([]byte(value)); got != want {
			t.Errorf("%q: got the format %q, want %q", value, got, want)
		}
		for _, format := range []Format{JSON, YAML} {
			if err := CheckDocument(format, []byte(value)); (err == nil) != (want == format || want == JSON) {
				t.Errorf("%q as %s: got the error %v", value, format, err)
			}
		}
	}
}
