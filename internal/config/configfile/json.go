package configfile

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"sort"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/internal/text/textfile"
)

// parseJSON accepts the comments and trailing commas of JSONC. It returns nil for a file without
// content.
func parseJSON(text string) (*node, error) {
	data, err := blankComments(text)
	text = string(data)
	if err != nil || strings.TrimSpace(text) == "" {
		return nil, err
	}
	if err := json.Unmarshal(data, new(json.RawMessage)); err != nil {
		if syntax := (*json.SyntaxError)(nil); errors.As(err, &syntax) && strings.ContainsAny(text[errorOffset(text, syntax):][:1], "#/") {
			return nil, fmt.Errorf("line %d: a comment must start with // or /*", lineAt(text, errorOffset(text, syntax)))
		}
		return nil, jsonError(text, err)
	}
	p := jsonParser{in: strictjson.NewReader(data), lines: newLines(text), budget: newBudget(text)}
	root, err := p.value()
	if invalid, ok := errors.AsType[*strictjson.StringError](err); ok {
		err = fmt.Errorf("line %d: %w", p.lines.at(invalid.Offset), err)
	}
	return root, err
}

// blankComments replaces comments, and a comma after the last value of a map or list, by spaces.
// All offsets remain valid.
func blankComments(text string) ([]byte, error) {
	data := []byte(text)
	var last byte // the last byte that is neither white space nor in a comment
	comma := -1   // the offset of last, if it is a comma after a value
	for i := 0; i < len(text); i++ {
		c, size := text[i], 0
		switch rest := text[i:]; {
		case strings.HasPrefix(rest, "//"):
			size = strings.IndexAny(rest, "\r\n")
			if size < 0 {
				size = len(rest)
			}
		case strings.HasPrefix(rest, "/*"):
			size = strings.Index(rest[2:], "*/") + len("/**/")
			if size < len("/**/") {
				return nil, fmt.Errorf("line %d: the comment that starts with /* does not end", lineAt(text, i))
			}
		case c == ' ' || c == '\t' || c == '\r' || c == '\n':
			continue
		case c == '"':
			for i++; i < len(text) && text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		case (c == '}' || c == ']') && comma >= 0:
			data[comma] = ' '
		}
		if size == 0 {
			comma = -1
			if c == ',' && strings.IndexByte("[{,:", last) < 0 {
				comma = i
			}
			last = c
		}
		for j := i; j < i+size; j++ {
			if data[j] != '\n' {
				data[j] = ' '
			}
		}
		i += max(0, size-1)
	}
	return data, nil
}

func jsonError(text string, err error) error {
	var syntax *json.SyntaxError
	if !errors.As(err, &syntax) {
		return err
	}
	line := lineAt(text, errorOffset(text, syntax))
	return fmt.Errorf("line %d: %w", line, cmp.Or(JSONMistake(text, syntax), err))
}

// errorOffset returns the start of the character in text that has caused the error.
func errorOffset(text string, syntax *json.SyntaxError) int {
	at := min(max(0, int(syntax.Offset)-1), len(text))
	for at > 0 && at < len(text) && !utf8.RuneStart(text[at]) {
		at--
	}
	return at
}

// JSONMistake explains a JSON syntax error if its cause is a common mistake, such as a trailing
// comma or single quotes. It returns nil for other causes.
func JSONMistake(text string, syntax *json.SyntaxError) error {
	at := errorOffset(text, syntax)
	r, _ := utf8.DecodeRuneInString(text[at:])
	switch {
	case strings.ContainsRune(textfile.TypographicQuotes, r):
		return fmt.Errorf("typographic quote %c (%U); type quotes as \"", r, r)
	case strings.ContainsRune("}]", r) && strings.HasSuffix(strings.TrimSpace(text[:at]), ","):
		return fmt.Errorf("JSON allows no comma before %c", r)
	case strings.ContainsRune("/#", r):
		return errors.New("JSON allows no comments")
	case r == '\'':
		return errors.New(`JSON requires double quotes (") instead of single quotes`)
	case invisible(r):
		return fmt.Errorf("invisible character %U; type a space instead", r)
	case r >= utf8.RuneSelf:
		return fmt.Errorf("invalid character %q", r)
	}
	return nil
}

// jsonParser converts valid JSON to nodes.
type jsonParser struct {
	in     *strictjson.Reader
	lines  lines
	budget *budget
}

func (p *jsonParser) value() (out *node, err error) {
	out = &node{line: p.lines.at(p.in.Offset())}
	switch first := p.in.Peek(); first {
	case '{':
		out.kind = mapNode
	case '[':
		out.kind = listNode
	case 'n':
		out.null = true
		_, err = p.in.Raw()
		return out, err
	default:
		out.typed = first != '"'
		out.text, err = p.in.Text()
		return out, err
	}
	return out, p.in.Each(func(name string) error {
		child, err := p.value()
		if err == nil {
			err = p.budget.spend(child.line, 0)
		}
		if err == nil && out.kind == mapNode {
			return out.set(name, child)
		}
		out.children = append(out.children, child)
		return err
	})
}

// lines contains the byte offsets at which the lines of a text end.
type lines []int

func newLines(text string) (ends lines) {
	for i := range len(text) {
		if text[i] == '\n' {
			ends = append(ends, i)
		}
	}
	return ends
}

// at returns the number of the line that contains an offset.
func (l lines) at(offset int) int { return 1 + sort.SearchInts(l, offset) }
