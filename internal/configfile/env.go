package configfile

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/concord-kv/concord/internal/textfile"
)

// envName matches the names that parseEnv accepts. Shells accept only letters, digits and
// underscores; other programs also accept dots and dashes.
var envName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_.-]*$`)

// VariableName matches the names of environment variables that every shell accepts.
var VariableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

var envComment = regexp.MustCompile(`(^|[ \t])#.*$`)

// parseEnv reads lines of the form NAME=VALUE. It does not expand variables such as $HOME.
func parseEnv(text string) ([]Entry, error) {
	var out collector
	for number := 1; text != ""; {
		line, rest, _ := strings.Cut(text, "\n")
		if textfile.Content(line) == "" {
			text, number = rest, number+1
			continue
		}
		name, value, ok := strings.Cut(line, "=")
		name = strings.TrimSpace(name)
		if fields := strings.Fields(name); len(fields) == 2 && fields[0] == "export" {
			name = fields[1]
		}
		switch {
		case !ok:
			return nil, fmt.Errorf("line %d: the line %q contains no =; write NAME=VALUE", number, shorten(strings.TrimSpace(line)))
		case !envName.MatchString(name):
			return nil, fmt.Errorf("line %d: invalid name %q: use letters, digits and underscores", number, shorten(name))
		}
		value, lines, err := envValue(value, rest, number)
		if err != nil {
			return nil, err
		}
		if err := out.add(Entry{Key: name, Value: []byte(value), Source: fmt.Sprintf("line %d", number)}); err != nil {
			return nil, err
		}
		for range lines {
			_, rest, _ = strings.Cut(rest, "\n")
		}
		text, number = rest, number+1+lines
	}
	return out.entries, nil
}

// envValue parses the value of a variable. The parameter text is the part of the line after the
// equals sign. The parameter rest contains the following lines, in which a quoted value can
// continue. envValue also returns how many of these lines belong to the value.
func envValue(text, rest string, line int) (value string, lines int, err error) {
	text = strings.TrimLeft(text, " \t")
	if text == "" || text[0] != '"' && text[0] != '\'' {
		text = strings.TrimSpace(envComment.ReplaceAllString(text, ""))
		return text, 0, checkUnquoted(text, line)
	}
	quote, all := text[0], text[1:]
	if rest != "" {
		all += "\n" + rest
	}
	var b strings.Builder
	for i := 0; i < len(all); i++ {
		switch c := all[i]; {
		case c == quote:
			end, _, _ := strings.Cut(all[i+1:], "\n")
			if textfile.Content(end) != "" {
				return "", 0, fmt.Errorf("line %d: unexpected text %q after the closing quote", line+lines, shorten(strings.TrimSpace(end)))
			}
			return b.String(), lines, nil
		case c == '\\' && quote == '"' && i+1 < len(all):
			i++
			escaped := strings.IndexByte(`nrt"\$`, all[i])
			if escaped < 0 {
				return "", 0, fmt.Errorf("line %d: unknown escape \\%c; write \\\\ for a backslash, or use single quotes", line+lines, all[i])
			}
			b.WriteByte("\n\r\t\"\\$"[escaped])
		default:
			if c == '\n' {
				lines++
			}
			b.WriteByte(c)
		}
	}
	return "", 0, fmt.Errorf("line %d: missing closing quote %c", line, quote)
}
