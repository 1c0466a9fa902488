// Package oddkeys generates keys and values that file systems and file formats treat in a special
// way.
package oddkeys

import (
	"iter"
	"math/rand/v2"
	"strings"
)

// Parts are building blocks for test keys and values. They include strings that have a special
// meaning in file systems or file formats.
var Parts = []string{
	"/", "//", ".", "..", "a", "A", "b", "a/b", "aux", "CON.txt", "é", "É", "e\u0301", "\xff", "\x00", "\n", "\r\n", " ", "%", "%41",
	"%2F", "~", "~$x", "Thumbs.db", ".git",
	":", "\\", "*", "'", "\"", "“", "no", "1e3", "null", "<<", "=", "#", "\t", "\u00a0", "\uFEFF",
	"\u2028", "ſ", "S", "$HOME", "-", "[1]", "{}", "#a#", "\ufffd",
}

func text(random *rand.Rand, parts int) string {
	var b strings.Builder
	for range random.IntN(parts + 1) {
		b.WriteString(Parts[random.IntN(len(Parts))])
	}
	return b.String()
}

// Pairs yields up to 30 different random keys with their values.
func Pairs(seed uint64) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		random := rand.New(rand.NewPCG(seed, 0))
		exists := map[string]bool{"": true}
		for range 1 + random.IntN(30) {
			key := text(random, 4)
			if !exists[key] && !yield(key, []byte(text(random, 3))) {
				return
			}
			exists[key] = true
		}
	}
}
