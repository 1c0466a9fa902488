package output

import (
	"strings"
	"testing"
)

func TestValueDiff(t *testing.T) {
	long := strings.Repeat("x", 200)
	for _, c := range []struct {
		before, after []byte
		want          string
	}{
		{nil, []byte("8080\n"), "+ k: \"8080\\n\"\n"},
		{[]byte("8080\n"), []byte("8081\n"), "~ k: 8080 -> 8081\n"},
		{[]byte("8080"), []byte("8080\n"), "~ k: 8080 -> \"8080\\n\"\n"},
		{[]byte("x"), []byte{}, "~ k: x -> \"\"\n"},
		{[]byte{}, []byte(`""`), `~ k: "" -> "\"\""` + "\n"},
		{[]byte("x"), []byte("x "), "~ k: x -> \"x \"\n"},
		{[]byte("x"), nil, "- k: x\n"},
		{[]byte("a\nb\n"), nil, "- k: 2 lines, 4 bytes\n"},
		{[]byte("a\nb\n"), []byte("a\nc\n"), "~ k:\n    @@ -1,2 +1,2 @@\n     a\n    -b\n    +c\n"},
		{[]byte("\xff"), []byte("x"), "~ k: 1 byte -> 1 line, 1 byte\n"},
		{[]byte("\xff"), []byte{}, "~ k: 1 byte -> 0 bytes\n"},
		{[]byte(long + "a"), []byte(long + "b"), "~ k: …" + long[:20] + "a -> …" + long[:20] + "b\n"},
		{[]byte(long + "a" + long), []byte(long + "b"), "~ k: …" + long[:20] + "a" + long[:56] + "… (401 bytes) -> …" + long[:20] + "b\n"},
		// The escape sequence would change the terminal of the user.
		{nil, []byte("\x1b[2J\nx\n"), "+ k:\n    @@ -0,0 +1,2 @@\n    +?[2J\n    +x\n"},
	} {
		if got := ValueDiff("k", c.before, c.after); got != c.want {
			t.Errorf("%q to %q:\ngot  %q\nwant %q", c.before, c.after, got, c.want)
		}
	}
	if got := ValueDiff("k", nil, []byte(strings.Repeat("line\n", 100))); strings.Count(got, "\n") != maxDiffLines+2 || !strings.Contains(got, "81 more lines") {
		t.Errorf("a long text: got %s", got)
	}
}

func TestValueDiffShowsCarriageReturn(t *testing.T) {
	got := ValueDiff("k", []byte("a\nb\n"), []byte("a\r\nb\n"))
	if want := "    +a^M\n"; !strings.Contains(got, want) {
		t.Errorf("got %q, want the line %q", got, want)
	}
}
