// Package textfile decodes text as people and programs save it: UTF-8 or UTF-16, with or without a
// byte-order mark, and with the line ends of any system. All commands, settings and files that
// contain text use it, so that each of them accepts the same files.
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// MaxLine is the maximum number of bytes that [FirstLine] reads.
const MaxLine = 64 << 10

// TypographicQuotes are the quotes that word processors and web pages use instead of " and '.
const TypographicQuotes = "“”„‟‘’‚‛«»‹›″′〝〞＂＇`´"

const byteOrderMark = "\uFEFF"

// Decode converts the content of a Unicode text file to UTF-8, with "\n" line ends and no
// byte-order mark. Other content, such as Latin-1 text or binary data, is returned unchanged.
func Decode(data []byte) string {
	text := DecodeCharacters(data)
	switch {
	case !utf8.ValidString(text):
		return text
	case !strings.Contains(text, "\n"):
		return strings.ReplaceAll(text, "\r", "\n") // as some old programs end lines
	}
	return strings.ReplaceAll(text, "\r\n", "\n")
}

// DecodeCharacters is like [Decode], but does not change the line ends.
func DecodeCharacters(data []byte) string {
	text := string(data)
	if order := utf16Order(data); order != nil {
		units := make([]uint16, len(data)/2)
		for i := range units {
			units[i] = order.Uint16(data[2*i:])
		}
		text = string(utf16.Decode(units))
	} else if !utf8.Valid(data) {
		return text
	}
	return strings.TrimPrefix(text, byteOrderMark)
}

// BrokenUTF16 reports whether data is UTF-16 text with an incomplete character, and returns the
// first affected line number. [Decode] replaces or omits such characters.
func BrokenUTF16(data []byte) (line int, broken bool) {
	order := utf16Order(data)
	if order == nil {
		return 0, false
	}
	for line = 1; len(data) >= 2; data = data[2:] {
		switch unit := rune(order.Uint16(data)); {
		case unit == '\n':
			line++
		case !utf16.IsSurrogate(unit):
		case len(data) < 4 || utf16.DecodeRune(unit, rune(order.Uint16(data[2:]))) == utf8.RuneError:
			return line, true
		default:
			data = data[2:]
		}
	}
	return line, len(data) > 0
}

// UnpairedSurrogate searches valid JSON for half of a UTF-16 surrogate pair, such as a lone \ud800.
// It returns the offset of the first such escape, or -1. Package json would silently replace the
// escape by U+FFFD.
func UnpairedSurrogate(json []byte) int {
	const size = len(`\ud800`)
	unitAt := func(i int) rune {
		if i+size > len(json) || json[i] != '\\' || json[i+1] != 'u' {
			return 0
		}
		unit, _ := strconv.ParseUint(string(json[i+2:i+size]), 16, 16) // valid JSON has four digits here
		return rune(unit)
	}
	for i := 0; i < len(json); i++ {
		switch {
		case json[i] != '\\':
		case !utf16.IsSurrogate(unitAt(i)):
			i++
		case utf16.DecodeRune(unitAt(i), unitAt(i+size)) == utf8.RuneError:
			return i
		default:
			i += 2*size - 1
		}
	}
	return -1
}

// utf16Order returns the byte order if data is in UTF-16, and otherwise nil. Without a byte-order
// mark, it detects UTF-16 only if all characters are Latin: every second byte is then zero.
func utf16Order(data []byte) binary.ByteOrder {
	switch {
	case bytes.HasPrefix(data, []byte{0xff, 0xfe}):
		return binary.LittleEndian
	case bytes.HasPrefix(data, []byte{0xfe, 0xff}):
		return binary.BigEndian
	case len(data) < 4:
		return nil
	}
	zeros := [2]int{}
	for i, b := range data {
		if b == 0 {
			zeros[i%2]++
		}
	}
	switch zeros {
	case [2]int{0, len(data) / 2}:
		return binary.LittleEndian
	case [2]int{(len(data) + 1) / 2, 0}:
		return binary.BigEndian
	}
	return nil
}

// Lines decodes data and returns the [Content] of each line that is neither empty nor a comment.
func Lines(data []byte) (lines []string) {
	for line := range strings.Lines(Decode(data)) {
		line = Content(line)
		if line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

// Content returns a line without surrounding white space, or "" for a comment. A comment is a line
// that starts with #. A # later in the line is data, for example in a cluster secret.
func Content(line string) string {
	line = strings.TrimSpace(line)
	if strings.HasPrefix(line, "#") {
		return ""
	}
	return line
}

// FirstLine cleans each line of r with the callback, and returns the first non-empty result, or "".
// It does not wait for the end of the input, so it also works on a terminal.
func FirstLine(r io.Reader, content func(line string) string) (string, error) {
	var data []byte
	buf := make([]byte, 4<<10)
	for {
		n, err := r.Read(buf)
		data = append(data, buf[:n]...)
		if err != nil && !errors.Is(err, io.EOF) {
			return "", err
		}
		ended := err != nil || len(data) >= MaxLine
		received := data
		if !ended {
			received = withoutPartialRune(data)
		}
		for line := range strings.Lines(Decode(received)) {
			text, complete := strings.CutSuffix(line, "\n")
			text = content(text)
			if text != "" && (complete || ended) {
				return text, nil
			}
		}
		if ended {
			return "", nil
		}
	}
}

// withoutPartialRune returns data without an incomplete UTF-8 character at its end. [Decode] would
// otherwise treat data as binary until the rest of the character arrives.
func withoutPartialRune(data []byte) []byte {
	for i := len(data) - 1; i >= max(0, len(data)-utf8.UTFMax); i-- {
		if utf8.RuneStart(data[i]) {
			if !utf8.FullRune(data[i:]) {
				return data[:i]
			}
			break
		}
	}
	return data
}
