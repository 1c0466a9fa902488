// Package quote quotes names and paths for output that a script or a shell reads.
package quote

import (
	"strconv"
	"strings"
)

// OneLine returns a key or name for output with one item per line. It quotes text with line breaks:
// otherwise a script that reads the lines would process the wrong keys.
func OneLine[T string | []byte](text T) string {
	if strings.ContainsAny(string(text), "\r\n") {
		return strconv.Quote(string(text))
	}
	return string(text)
}

// Shell quotes a word for a shell, unless it contains only characters without a special meaning.
func Shell(word string) string {
	plain := func(r rune) bool {
		lower := r >= 'a' && r <= 'z'
		upper := r >= 'A' && r <= 'Z'
		digit := r >= '0' && r <= '9'
		return lower || upper || digit || strings.ContainsRune("_-./:,@%+=", r)
	}
	if word != "" && !strings.ContainsFunc(word, func(r rune) bool { return !plain(r) }) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
