package configfile

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/text/textfile"
)

// envName matches the names that parseEnv accepts. Shells accept only letters, digits and
// underscores; other programs also accept dots and dashes.
var envName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_.-]*$`)

// VariableName matches the names of environment variables that every shell accepts.
var VariableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// envComment matches a comment after an unquoted value. As in shells, it starts only after a space.
var envComment = regexp.MustCompile(`[ \t](#.*)$`)

// envReference matches an assignment in which other readers of .env files would expand ${NAME}.
var envReference = regexp.MustCompile(`^[^=]*=[ \t]*([^' \t\\](\\.|[^\\])*)?\$\{\w`)

// envEscapes lists the characters that form an escape sequence after a backslash inside double
// quotes. The character at the same index in envEscaped is the result: for example, n gives a
// newline.
const envEscapes, envEscaped = "nrt\"\\$`", "\n\r\t\"\\$`"

// envParser reads lines of the form NAME=VALUE. It does not expand variables such as $HOME.
type envParser struct {
	rest         string // the text that is not yet read
	line         int    // the number of the first line in rest
	out          collector
	hasReference bool // true after the warning about a reference to a variable
}

func parseEnv(text string) (File, error) {
	p := envParser{rest: text, line: 1}
	for ; p.rest != ""; p.line++ {
		var err error
		if line, rest, _ := strings.Cut(p.rest, "\n"); textfile.Content(line) == "" {
			p.rest, err = rest, p.checkOneLine(strings.TrimSpace(line))
		} else {
			err = p.variable(line)
		}
		if err != nil {
			return File{}, err
		}
	}
	return p.out.File, nil
}

// checkOneLine returns an error if text follows a carriage return. Editors display such text on a
// new line, so it must not become a part of the preceding value or comment.
func (p *envParser) checkOneLine(text string) error {
	if strings.Contains(strings.TrimRight(text, " \t\r"), "\r") {
		return fmt.Errorf("line %d: the line contains a carriage return; save the file with one kind of line ends", p.line)
	}
	return nil
}

// variable parses one assignment NAME=VALUE. The argument is the first line of the unread input,
// p.rest.
func (p *envParser) variable(line string) error {
	name, value, ok := strings.Cut(line, "=")
	name = strings.TrimSpace(name)
	if fields := strings.Fields(name); len(fields) == 2 && fields[0] == "export" {
		name = fields[1]
	}
	switch {
	case !ok:
		return fmt.Errorf("line %d: the line contains no =; write NAME=VALUE", p.line)
	case !envName.MatchString(name):
		return fmt.Errorf("line %d: invalid name: use letters, digits and underscores", p.line)
	}
	source := fmt.Sprintf("line %d", p.line)
	var err error
	if start := strings.TrimLeft(value, " \t"); start != "" && (start[0] == '"' || start[0] == '\'') {
		value, err = p.quoted(name, p.rest[len(line)-len(start):])
	} else {
		_, p.rest, _ = strings.Cut(p.rest, "\n")
		value, err = p.unquoted(name, value)
	}
	if err != nil {
		return err
	}
	if !p.hasReference && envReference.MatchString(line) && strings.Contains(value, "${") {
		p.hasReference = true
		p.out.warn(p.line, "${...} in %q is stored as text, because variables are not expanded; single quotes omit this warning", name)
	}
	return p.out.add(Entry{Key: name, Value: []byte(value), Source: source})
}

// unquoted parses a value without quotes. text is the rest of the line after the equals sign. A
// trailing comment and surrounding white space are removed.
func (p *envParser) unquoted(name, text string) (string, error) {
	if err := p.checkOneLine(text); err != nil {
		return "", err
	}
	comment := ""
	if at := envComment.FindStringSubmatchIndex(text); at != nil {
		text, comment = text[:at[0]], text[at[2]:]
	}
	value := strings.Trim(text, " \t\r")
	switch {
	case value == "" && looksLikeValue(comment):
		p.out.warnOfSyntax(p.line, name, '#')
	case strings.HasPrefix(value, "#") && strings.ContainsAny(value, " \t"):
		return "", fmt.Errorf("line %d: the text after = can be a value or a comment; write a value in quotes, or a space before #", p.line)
	}
	return value, checkUnquoted(value, p.line)
}

// quoted parses the quoted value at the start of text, which can span several lines. It also
// consumes the rest of the line after the closing quote.
func (p *envParser) quoted(name, text string) (string, error) {
	quote, first := text[0], p.line
	var b strings.Builder
	for i := 1; i < len(text); i++ {
		switch c := text[i]; {
		case c == quote:
			var end string
			end, p.rest, _ = strings.Cut(text[i+1:], "\n")
			if textfile.Content(end) != "" {
				return "", fmt.Errorf("line %d: unexpected text after the closing quote", p.line)
			}
			if looksLikeValue(end) {
				p.out.warnOfSyntax(p.line, name, '#')
			}
			return b.String(), p.checkOneLine(end)
		case c == '\\' && quote == '"' && i+1 < len(text):
			i++
			if escape := strings.IndexByte(envEscapes, text[i]); escape >= 0 {
				b.WriteByte(envEscaped[escape])
			} else if text[i] == '\n' { // as in shells, the value continues without a line end
				p.line++
			} else {
				r, _ := utf8.DecodeRuneInString(text[i:])
				return "", fmt.Errorf("line %d: unknown escape \\%c; write \\\\ for a backslash, or use single quotes", p.line, r)
			}
		default:
			if c == '\n' {
				p.line++
			}
			b.WriteByte(c)
		}
	}
	return "", fmt.Errorf("line %d: missing closing quote %c", first, quote)
}
