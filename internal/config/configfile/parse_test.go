package configfile

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"unicode/utf16"
)

// text returns the entries as KEY=VALUE, separated by semicolons.
func text(entries []Entry) string {
	var out []string
	for _, e := range entries {
		out = append(out, fmt.Sprintf("%s=%s", e.Key, e.Value))
	}
	return strings.Join(out, ";")
}

// variants returns text as different editors and shells save it.
func variants(text string) map[string][]byte {
	windows := strings.ReplaceAll(text, "\n", "\r\n")
	utf16LE := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(windows)) {
		utf16LE = binary.LittleEndian.AppendUint16(utf16LE, unit)
	}
	return map[string][]byte{
		"UTF-8": []byte(text), "byte-order mark": []byte("\uFEFF" + text), "CRLF": []byte(windows),
		"UTF-16": utf16LE, "no line end": []byte(strings.TrimSuffix(text, "\n")),
	}
}

func TestParse(t *testing.T) {
	for _, c := range []struct {
		format      Format
		input, want string
	}{
		// The text of numbers, booleans and dates is as written.
		{YAML, "port: 8080\ndebug: no\nmode: 0644\nsize: 1e3\nwhen: 2026-01-02\nversion: 1.10\non: On\n", "port=8080;debug=no;mode=0644;size=1e3;when=2026-01-02;version=1.10;on=On"},
		{JSON, `{"port": 8080, "big": 12345678901234567890, "size": 1.50, "debug": false}`, "port=8080;big=12345678901234567890;size=1.50;debug=false"},
		{TOML, "port = 8_080\nmode = 0o644\nsize = 1e3\ndebug = false\nwhen = 2026-01-02T03:04:05Z\n", "port=8_080;mode=0o644;size=1e3;debug=false;when=2026-01-02T03:04:05Z"},
		{Env, "PORT=8080\nDEBUG=no\n", "PORT=8080;DEBUG=no"},
		// A missing value is empty.
		{YAML, "a:\nb: ~\nc: null\nd: ''\n", "a=;b=;c=;d="},
		{JSON, `{"a": null, "b": ""}`, "a=;b="},
		{Env, "A=\nB=''\nC= # none\n", "A=;B=;C="},
		// Nested maps are levels. A list is one value in JSON.
		{YAML, "db:\n  host: x\n  ports: [1, 0x10, 'a', no, null, {a: 2026-01-02, b: true}]\n", `db/host=x;db/ports=[1,16,"a","no",null,{"a":"2026-01-02","b":true}]`},
		{JSON, `{"db": {"host": "x", "ports": [1, 2.50, {"a": "<é>"}]}, "none": {}}`, `db/host=x;db/ports=[1,2.50,{"a":"<é>"}]`},
		{TOML, "[db]\nhost = 'x'\nports = [1, 0x10] # list\na.b = 1\n[[server]]\nname = 'a'\n[server.tls]\non = true\n[[server]]\nname = 'b'\n", `db/host=x;db/ports=[1,16];db/a/b=1;server=[{"name":"a","tls":{"on":true}},{"name":"b"}]`},
		{JSON, `{"a/b": "1", "/c": "2", "d/": "3"}`, "a/b=1;/c=2;d/=3"},
		// Anchors, merge keys and types.
		{YAML, "base: &b {x: 1, y: 2}\napp:\n  <<: *b\n  y: 3\ncopy: *b\nbin: !!binary /w==\n8080: z\n", "base/x=1;base/y=2;app/y=3;app/x=1;copy/x=1;copy/y=2;bin=\xff;8080=z"},
		{YAML, "cert: |\n  a\n  b\nlast: |-\n  c\n", "cert=a\nb\n;last=c"},
		// Comments, quotes and several lines.
		{Env, "# comment\n\nexport A = x y # rest\nB=\"a \\\"b\\\" \\$HOME\\n\" # c\nC='  a\n# b '\nD=a#b\nE=$HOME\n", "A=x y;B=a \"b\" $HOME\n;C=  a\n# b ;D=a#b;E=$HOME"},
		{JSON, "// x \"\n{/* a\n*/ \"a\": \"//b/*\\\"\", // c\n\"d\": [1, /**/ ],\n} // end\n", `a=//b/*";d=[1]`},
		{Properties, "# a\\\n! b\n\n a.b = x y \nc:1\nd 2\ne\nf==:#\ng\\ \\=h=\\ i\nj=1,\\\n   #2\\\\\nk=é\\u00e9\\\n", `a.b=x y ;c=1;d=2;e=;f==:#;g =h= i;j=1,#2\;k=éé`},
		{Properties, "a=1\nb=\"x\"\na=2\n #---\n#----\nc=${a}\n", `a=2;b="x";c=${a}`},
		{Properties, "\\\n#a=1\n \\\n b=2\n", "b=2"},
		{Properties, "a=1\\\r\r\nb=2\n", "a=1;b=2"},
		// Quotes inside of a value are part of the value.
		{YAML, "a: \"“x”\"\nb: say “x”\n", "a=“x”;b=say “x”"},
		{YAML, "# only a comment\n", ""}, {JSON, "\n", ""}, {TOML, "# only a comment\n", ""}, {Env, "\n", ""},
	} {
		for name, data := range variants(c.input) {
			got, err := Parse(c.format, data)
			if err != nil || text(got.Entries) != c.want {
				t.Errorf("%s, %s, %q:\ngot  %q, %v\nwant %q", c.format, name, c.input, text(got.Entries), err, c.want)
			}
		}
	}
}

func TestParseErrors(t *testing.T) {
	for _, c := range []struct {
		format      Format
		input, want string
	}{
		{YAML, "a: 1\nb: [\n", "line 2: "},
		{YAML, "a:\n\tb: 2\n", "line 2: the line starts with a tab"},
		{YAML, "a:\u00a01\nb: 2\n", "line 1: the line contains the invisible character U+00A0"},
		{YAML, "\n```yaml\na: 1\n```\n", "line 2: the line with ``` is from a Markdown document"},
		{YAML, "a: 1\na: 2\n", `line 2: the name "a" exists already, in line 1`},
		{YAML, "a: {b: 1}\na/b: 2\n", `line 2: the key "a/b" exists already, in line 1`},
		{YAML, "a: 1\n---\nb: 2\n", "line 2: a second document starts here"},
		{YAML, "a: 1\nb: “x”\n", "line 2: the text starts with the typographic quote “ (U+201C)"},
		{YAML, "a: 1\n\u00a0b: 2\n", "line 2: the text starts with the invisible character U+00A0"},
		{YAML, "a: !vault x\n", "line 1: unknown type"},
		{YAML, "- a\n- b\n", "line 1: the file must contain a map"},
		{YAML, "a: 1\nb: caf\xe9\n", `line 2: byte 7 of the line is not in UTF-8`},
		{YAML, "a: 1\n'': 2\n", "line 2: the name is empty"},
		{JSON, "{\n \"a\": [,\n]}", "line 2: invalid character ','"},
		{JSON, "{\n \"a\": 1,,\n}", "line 2: invalid character ','"},
		{JSON, "{\n# x\n}", "line 2: a comment must start with // or /*"},
		{JSON, "{\n/*/ x\n}", "line 2: the comment that starts with /* does not end"},
		{JSON, "{/*\n*/\"a\": 1/**/2}", "line 2: invalid character '2'"},
		{Properties, "a=1\nb=\\u00e\n", `line 2: \u starts no complete character`},
		{Properties, "a=1\\\n 2\nb=C:\\users\n", `line 3: \u starts no complete character`},
		{Properties, "a=1\nb\u00a0=2\n", "line 2: the line contains the invisible character U+00A0"},
		{Properties, "a=1\nb=caf\xe9\n", `line 2: byte 6 of the line is not in UTF-8`},
		{Properties, "a=1\n=2\n", "line 2: the name is empty"},
		{Properties, "a=1\n#---\na=2\n", "line 2: a second document starts here"},
		{Properties, "a=\\\n#1\n#---\n! c\na=2\n", "line 3: a second document starts here"},
		{Env, "A=`x`\n", "line 1: the text starts with a backtick"},
		{JSON, "{\n “a”: 1}", "line 2: typographic quote “ (U+201C); type quotes as \""},
		{JSON, "{\n 'a': 1}", "line 2: JSON requires double quotes"},
		{JSON, "{\"a\": 1,\n \"a\": 2}", `line 2: the name "a" exists already, in line 1`},
		{JSON, "{\"a\": \"\\ud800\"}", `line 1: \ud800 is an incomplete character`},
		{JSON, "[1]", "line 1: the file must contain a map"},
		{TOML, "a = 1\na = 2\n", "line 2: "},
		{TOML, "a = 1\nb = “x”\n", "line 2: the text starts with the typographic quote"},
		{TOML, "a = 1\nb = x\n", "line 2: "},
		{Env, "A=1\nB;2\n", "line 2: the line contains no ="},
		{Env, "A=1\nA=2\n", `line 2: the key "A" exists already, in line 1`},
		{Env, "A=“x”\n", "line 1: the text starts with the typographic quote"},
		{Env, "A='x\n\n", "line 1: missing closing quote '"},
		{Env, "A=\"C:\\dir\"\n", "line 1: unknown escape \\d"},
		{Env, "A='x'y\n", "line 1: unexpected text after the closing quote"},
		{Env, "A B=1\n", "line 1: invalid name"},
	} {
		for name, data := range variants(c.input) {
			if strings.Contains(c.input, "\xe9") && name == "UTF-16" {
				continue // the character has a valid encoding there
			}
			if _, err := Parse(c.format, data); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s, %s, %q:\ngot  %v\nwant %s", c.format, name, c.input, err, c.want)
			}
		}
	}
}

// A small file with aliases can contain a very large number of values.
func TestParseManyAliases(t *testing.T) {
	input := "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n"
	for i := 1; i < 9; i++ {
		input += fmt.Sprintf("a%d: &a%d [%s]\n", i, i, strings.TrimSuffix(strings.Repeat(fmt.Sprintf("*a%d, ", i-1), 10), ", "))
	}
	if _, err := Parse(YAML, []byte(input)); err == nil {
		t.Error("no error for more than 1,000,000 values")
	}
}

func TestFormatOf(t *testing.T) {
	for name, want := range map[string]Format{
		"a.yaml": YAML, "A.YML": YAML, "dir/x.json": JSON, "x.toml": TOML, ".env": Env, "prod.env": Env, ".env.local": Env,
		"x.jsonc": JSON, "application.properties": Properties,
	} {
		if got, err := FormatOf(name); got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %s", name, got, err, want)
		}
	}
	for name, want := range map[string]string{"x.csv": "must end with .yaml", "config": "must end with .yaml", "x.jsonl": "concord load"} {
		if _, err := FormatOf(name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", name, err, want)
		}
	}
}

func TestSelectByListElement(t *testing.T) {
	d := Document{File: File{Entries: []Entry{{Key: "a", Value: []byte(`[1,"x",true]`)}}}}
	for selector, want := range map[Selector]bool{"a=1": true, "a=x": true, "a=true": true, "a=[1": false, `a="x"`: false} {
		if got := selector.Matches(d); got != want {
			t.Errorf("%s: got %t, want %t", selector, got, want)
		}
	}
}

func TestSelectDocuments(t *testing.T) {
	for format, input := range map[Format]string{
		YAML:       "# licence\n---\nn: 1\n---\nspring: {profiles: dev}\nn: 2\n---\nspring.profiles: prod\nn: 3\n",
		Properties: "# licence\n#---\nn=1\n!---\nspring.profiles=dev\nn=2\n#--- \nspring.profiles=prod\nn=3\n",
	} {
		for name, data := range variants(input) {
			documents, err := ParseDocuments(format, data)
			for selector, line := range map[Selector]int{"1": 2, "3": 7, "spring.profiles=dev": 4, "spring/profiles=prod": 7, "4": 0, "n=": 0} {
				if got := selector.Select(documents); err != nil || len(got) != min(1, line) || line > 0 && got[0].Line != line {
					t.Errorf("%s, %s, %s: got %v, %v; want the document in line %d", format, name, selector, got, err, line)
				}
			}
		}
	}
}
