package text_test

import (
	"testing"

	"github.com/concord-kv/concord/internal/text/quote"
)

func TestShellQuote(t *testing.T) {
	for word, want := range map[string]string{
		"": "''", "n1.example.com:2379": "n1.example.com:2379", "/etc/a b": "'/etc/a b'", "it's": `'it'\''s'`,
		"[::]:2379": "'[::]:2379'", "$HOME": "'$HOME'", "~": "'~'", "*": "'*'",
	} {
		if got := quote.Shell(word); got != want {
			t.Errorf("Shell(%q) = %s, want %s", word, got, want)
		}
	}
}
