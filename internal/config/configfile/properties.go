package configfile

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// The syntax of this file is that of java.util.Properties.load. The lines #--- and !--- separate
// documents, as in Spring Boot.

const propertiesSpace = " \t\f"

func parseProperties(text string) ([]Document, error) {
	var documents []Document
	var out collector
	start, values := 1, 0
	endDocument := func(line int) {
		if len(out.Entries) > 0 {
			documents = append(documents, Document{File: out.File, Line: start})
		}
		out, start = collector{}, line
	}
	lines := propertiesLines{rest: strings.ReplaceAll(text, "\r", "\n")} // CR LF is already LF
	for lines.rest != "" {
		line := lines.next()
		content, number := strings.TrimLeft(line, propertiesSpace), lines.number
		switch {
		case isSeparator(line) && len(out.Entries) > 0 && lines.besideComment(line[0]):
			out.warn(number, "%s is next to a comment, so it starts no document, as in Spring; to start one, add an empty line", line[:4])
		case isSeparator(line):
			endDocument(number)
		case content == "" || content == `\` || content[0] == '#' || content[0] == '!':
		case values == MaxValues:
			return nil, fmt.Errorf("line %d: %w", number, errTooManyValues)
		default:
			values++
			if err := out.addProperty(lines.continued(content), number); err != nil {
				return nil, err
			}
		}
	}
	endDocument(0)
	return documents, nil
}

func isSeparator(line string) bool {
	line = strings.TrimRight(line, propertiesSpace)
	return line == "#---" || line == "!---"
}

type propertiesLines struct {
	rest   string
	number int // of the last line that was read
	// These are the line just read and the line before it. A line that was continued with a
	// backslash is stored as "".
	last, previous string
}

func (l *propertiesLines) next() string {
	l.number, l.previous = l.number+1, l.last
	l.last, l.rest, _ = strings.Cut(l.rest, "\n")
	return l.last
}

// besideComment reports whether the line above or below the current one is a comment that starts
// with the given character. Spring ignores the document separator #--- next to a comment.
func (l *propertiesLines) besideComment(mark byte) bool {
	isComment := func(line string) bool {
		return strings.HasPrefix(strings.TrimLeft(line, propertiesSpace), string(mark)) && !isSeparator(line)
	}
	following, _, _ := strings.Cut(l.rest, "\n")
	return isComment(l.previous) || isComment(following)
}

// continued returns the given line joined with its continuation lines. A line is continued if it
// ends with an odd number of backslashes.
func (l *propertiesLines) continued(line string) string {
	var b strings.Builder
	for (len(line)-len(strings.TrimRight(line, `\`)))%2 == 1 {
		b.WriteString(line[:len(line)-1])
		line = strings.TrimLeft(l.next(), propertiesSpace)
		l.last = ""
	}
	return b.String() + line
}

// splitProperty returns the name and the value of a line, both with their escapes.
func splitProperty(line string) (name, value string) {
	end := 0
	for end < len(line) && strings.IndexByte("=:"+propertiesSpace, line[end]) < 0 {
		if line[end] == '\\' {
			end++
		}
		end++
	}
	end = min(end, len(line))
	value = strings.TrimLeft(line[end:], propertiesSpace)
	if value != "" && (value[0] == '=' || value[0] == ':') {
		value = strings.TrimLeft(value[1:], propertiesSpace)
	}
	return line[:end], value
}

func (c *collector) addProperty(line string, number int) error {
	name, value := splitProperty(line)
	if i := strings.IndexFunc(name, invisible); i >= 0 {
		r, _ := utf8.DecodeRuneInString(name[i:])
		return invisibleError(number, r)
	}
	if r, _ := utf8.DecodeRuneInString(value); invisible(r) {
		return fmt.Errorf(`line %d: the value starts with the invisible character %U; delete it, or write \u%04x`, number, r, r)
	}
	name, nameErr := c.unescapeProperty(name, number)
	value, valueErr := c.unescapeProperty(value, number)
	if err := errors.Join(nameErr, valueErr); err != nil {
		return err
	}
	e := Entry{Key: name, Value: []byte(value), Source: fmt.Sprintf("line %d", number)}.withOutline(outlineOf(name))
	i, exists := c.index[name]
	if !exists {
		return c.add(e)
	}
	if !bytes.Equal(c.Entries[i].Value, e.Value) {
		c.warn(number, "this value of %q replaces the value in %s", shorten(name), c.Entries[i].Source)
	}
	c.Entries[i] = e
	return nil
}

func (c *collector) unescapeProperty(text string, line int) (string, error) {
	var b strings.Builder
	for warned := false; ; {
		before, rest, _ := strings.Cut(text, `\`)
		b.WriteString(before)
		if rest == "" {
			return b.String(), nil
		}
		r, size := utf8.DecodeRuneInString(rest)
		switch i := strings.IndexRune("tnrf", r); {
		case i >= 0:
			r = rune("\t\n\r\f"[i])
		case r == 'u':
			r, size = unicodeEscape(rest)
			if size == 0 {
				return "", fmt.Errorf(`line %d: \u starts no complete character such as \u00e9; write \\ for a backslash`, line)
			}
		case !warned && (unicode.IsLetter(r) || unicode.IsDigit(r) || r == '.'):
			warned = true
			c.warn(line, `the backslash before %c is not stored, as in Java; write \\ for a backslash`, r)
		}
		b.WriteRune(r)
		text = rest[size:]
	}
}

// unicodeEscape decodes the escape at the start of text, after its backslash: u00e9, or ud83d\ude00
// for a surrogate pair. The size is 0 for an invalid escape.
func unicodeEscape(text string) (r rune, size int) {
	unit := func(text, start string) rune {
		digits, ok := strings.CutPrefix(text, start)
		if n, err := strconv.ParseUint(digits[:min(4, len(digits))], 16, 16); ok && err == nil && len(digits) >= 4 {
			return rune(n)
		}
		return -1
	}
	switch r = unit(text, "u"); {
	case r < 0:
		return 0, 0
	case !utf16.IsSurrogate(r):
		return r, len("u00e9")
	}
	r = utf16.DecodeRune(r, unit(text[len("ud83d"):], `\u`))
	if r == utf8.RuneError {
		return 0, 0
	}
	return r, len(`ud83d\ude00`)
}

// encodeProperties encodes the entries as a Java properties file. It escapes all non-ASCII
// characters, so that the file means the same in ISO 8859-1 and UTF-8. Java programs use both
// encodings.
func encodeProperties(entries []Entry) []byte {
	var out bytes.Buffer
	write := func(text string, isName bool) {
		for i, unit := range utf16.Encode([]rune(text)) {
			switch r := rune(unit); {
			case r == '\n':
				out.WriteString(`\n`)
			case r < ' ' || r > '~':
				fmt.Fprintf(&out, `\u%04x`, r)
			case r == '\\', (isName || i == 0) && strings.ContainsRune(" =:#!`", r):
				out.WriteString(`\` + string(r))
			default:
				out.WriteRune(r)
			}
		}
	}
	for _, e := range entries {
		write(e.Key, true)
		out.WriteByte('=')
		write(string(e.Value), false)
		out.WriteByte('\n')
	}
	return out.Bytes()
}
