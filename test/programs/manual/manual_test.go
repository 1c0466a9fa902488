//go:build linux

package main

import (
	"slices"
	"strings"
	"testing"
)

const page = "<!-- wait: n1$ true -->\n```console\n$ cat >f <<'EOF'\n$ text\nEOF\nn2$ a \\\n  b\noutput\n```\n" +
	"```console\nmore\n```\n```sh\nc\n\n```\n```text\n$ d\n```"

func TestParse(t *testing.T) {
	want := []step{
		{line: 1, machine: "n1", command: "true", repeat: true},
		{line: 3, command: "cat >f <<'EOF'\n$ text\nEOF", compare: true, start: 5, end: 5},
		{line: 6, machine: "n2", command: "a \\\n  b", compare: true, start: 7, end: 8},
		{line: 11, compare: true, start: 10, end: 11},
		{line: 14, command: "c", start: 14, end: 14},
	}
	if got, err := parse(strings.Split(page, "\n")); err != nil || !slices.Equal(got, want) {
		t.Errorf("parse = %+v, %v\nwant %+v", got, err, want)
	}
	if _, err := parse([]string{"```console", "$ a"}); err == nil {
		t.Error("a block without an end is accepted")
	}
}

func TestMatches(t *testing.T) {
	for _, c := range []struct {
		shown, got string
		want       bool
	}{
		{"revision 7  2026-01-31 14:06:12 UTC", "revision 12 2027-02-01 09:00:00 UTC", true},
		{strings.Repeat("13:", 31) + "A4", strings.Repeat("0E:", 31) + "62", true},
		{"token b7994cdddd3956b4: role root", "token 55f4a0be4de2a433: role root", true},
		{"token b7994cdddd3956b4: role root", "token 5504102046228433: role root", true},
		{"ready after 1.2s", "ready after 870ms", true},
		{"a\n...\nd", "a\nb\nc\nd", true},
		{"a\n...\nd", "a\nb", false},
		{"3 of 3 voters", "2 of 3 voters", false},
		{"10.0.0.5:8080", "10.0.0.6:8080", false},
		{"", "warning", false},
		{"hello", "", false},
	} {
		if got := matches(strings.Split(c.shown, "\n"), strings.Split(c.got, "\n")); got != c.want {
			t.Errorf("matches(%q, %q) = %v, want %v", c.shown, c.got, got, c.want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(page)
	f.Fuzz(func(t *testing.T, text string) {
		lines := strings.Split(text, "\n")
		steps, _ := parse(lines)
		for _, s := range steps {
			if shown := lines[s.start:s.end]; !matches(shown, shown) {
				t.Errorf("%q does not match itself", shown)
			}
		}
	})
}
