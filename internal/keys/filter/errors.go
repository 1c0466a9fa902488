package filter

import (
	"errors"
	"regexp"
	"strings"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/file"

	"github.com/concord-kv/concord/internal/text/spelling"
	"github.com/concord-kv/concord/kv"
)

// nodeError is an error at the position of a node.
type nodeError struct {
	node   ast.Node
	reason string
}

func (e nodeError) Error() string { return e.reason }

func invalid(format string, args ...any) error {
	return kv.Errorf(kv.InvalidArgument, "invalid filter condition: "+format, args...)
}

// positionError adds the position to a [nodeError].
func positionError(expression string, err error) error {
	var e nodeError
	if !errors.As(err, &e) {
		return err
	}
	return at(expression, e.node.Location().From, e.reason)
}

// at returns an error for an invalid filter expression. The message quotes the text that starts at
// the given position, which is a zero-based character index.
func at(expression string, position int, reason string) error {
	const shown = 20
	rest := []rune(expression)
	rest = rest[min(position, len(rest)):]
	if len(rest) == 0 {
		return invalid("%s at the end", reason)
	}
	text := string(rest[:min(shown, len(rest))])
	if len(rest) > shown {
		text += "…"
	}
	return invalid("%s at position %d, before %q", reason, position+1, text)
}

func lastCharacters(expression string) string {
	text := []rune(strings.TrimSpace(expression))
	return string(text[max(0, len(text)-20):])
}

// unexpected matches the parser's "unexpected token" messages, and captures the token's text.
var unexpected = regexp.MustCompile(`unexpected token (?:EOF|\w+\("(.*)"\))`)

// syntaxError converts an error of the parser, and adds advice for common mistakes.
func syntaxError(expression string, err error) error {
	var e *file.Error
	if !errors.As(err, &e) {
		return invalid("%v", err)
	}
	reason := e.Message
	if token := unexpected.FindStringSubmatch(reason); token != nil {
		reason = "unexpected " + token[1]
		if token[1] == "" {
			return invalid("unexpected end after %q; complete the condition", lastCharacters(expression))
		}
	}
	switch {
	case strings.ContainsAny(expression, "“”„‟‘’‚‛«»"):
		reason = `write texts in straight quotes ("): ` + reason
	case reason == "unexpected =" && textAt(expression, e.From, 2) == "=>":
		reason = "write >= to compare: " + reason
	case reason == "unexpected =" && textAt(expression, e.From, 2) == "=<":
		reason = "write <= to compare: " + reason
	case reason == "unexpected =":
		reason = "write == to compare: " + reason
	}
	return at(expression, e.From, reason)
}

// textAt returns up to n characters from a position, which is counted in characters from 0.
func textAt(expression string, position, n int) string {
	text := []rune(expression)
	position = min(position, len(text))
	return string(text[position:min(position+n, len(text))])
}

// closest returns the name that is most similar to name, or "" if none is similar.
func closest(name string, names []string) string {
	name = strings.ToLower(name)
	best, found := max(1, len(name)/3)+1, ""
	for _, known := range names {
		d := spelling.Distance(name, strings.ToLower(known))
		if len(known) > 2 && strings.HasPrefix(name, known) {
			d = min(d, 1)
		}
		if d < best && d < len(name) {
			best, found = d, known
		}
	}
	return found
}
