// Package quote quotes names and paths for output that a script or a shell reads.
package quote

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// OneLine returns a key or name for output with one item per line. It quotes text with line breaks:
// otherwise a script that reads the lines would process the wrong keys. It does not protect a
// terminal, because a pipe must receive all other keys unchanged; see [Text].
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

// Text returns foreign text for a person to read. It replaces each character that is not printable
// by its escape in Go, so that the text can neither control a terminal nor begin another line.
func Text(text string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		character := text[:size]
		if r == utf8.RuneError || !strconv.IsPrint(r) {
			character = strings.Trim(strconv.Quote(character), `"`)
		}
		b.WriteString(character)
		text = text[size:]
	}
	return b.String()
}

// Command returns a command line that ends with a foreign name. Neither a shell nor the command can
// take the name for anything but one argument.
func Command(command, name string) string {
	if strings.HasPrefix(name, "-") {
		command += " --"
	}
	return command + " " + Text(Shell(name))
}
