package output

import (
	"io"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func escape(writes ...string) string {
	var out strings.Builder
	e := &escaper{out: &out}
	for _, text := range writes {
		_, _ = io.WriteString(e, text)
	}
	return out.String()
}

func TestEscaper(t *testing.T) {
	const harmless = "a\tb\r\nüber\u00a0€ \u200d\ufffd \\x1b\n"
	for text, want := range map[string]string{
		harmless: harmless, "\x1b[8m": `\x1b[8m`, "a\rb\b": `a\rb\b`, "\u009b\u202e": `\u009b\u202e`, "\x9b\xe2\n": `\x9b\xe2` + "\n",
	} {
		if got := escape(text); got != want {
			t.Errorf("%q is written as %q, want %q", text, got, want)
		}
	}
	if got := escape("\xe2", "\x82", "\xac"); got != "€" {
		t.Errorf("a character in three writes is written as %q, want €", got)
	}
}

func FuzzEscaper(f *testing.F) {
	f.Add("a\xc2", "\x9b\r\n")
	f.Fuzz(func(t *testing.T, first, second string) {
		got := escape(first, second)
		rest := strings.NewReplacer("\r\n", "", "\n", "", "\t", "").Replace(got)
		if !utf8.ValidString(got) || strings.ContainsFunc(rest, unicode.IsControl) {
			t.Errorf("%q and %q are written as %q, want no control codes", first, second, got)
		}
	})
}
