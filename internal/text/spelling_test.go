package text_test

import (
	"testing"

	"github.com/concord-kv/concord/internal/text/spelling"
)

func TestSpellingDistance(t *testing.T) {
	for _, c := range []struct {
		a, b string
		want int
	}{
		{"", "", 0}, {"abc", "", 3}, {"", "ab", 2}, {"prefix", "prefix", 0}, {"prefix", "prefx", 1},
		{"limit", "limti", 2}, {"kitten", "sitting", 3}, {"rev", "xrev", 1},
	} {
		if got := spelling.Distance(c.a, c.b); got != c.want {
			t.Errorf("Distance(%q, %q) = %d, want %d", c.a, c.b, got, c.want)
		}
	}
}
