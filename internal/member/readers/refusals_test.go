package readers

import "testing"

func TestCoveringPrefix(t *testing.T) {
	for _, c := range []struct{ key, end, want string }{
		{"app/", "app0", "app/"},
		{"app/a", "app/m", "app/"},
		{"app/a", "app0", "app/"},
		{"café", "cafê", "café"},
		{"café", "cafü", "caf"},
		{"a", "c", ""},
		{"app/", "\x00", ""},
		{"\x00", "\x00", ""},
	} {
		if got := coveringPrefix([]byte(c.key), []byte(c.end)); got != c.want {
			t.Errorf("from %q to %q: got %q, want %q", c.key, c.end, got, c.want)
		}
	}
}
