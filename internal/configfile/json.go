package configfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"sort"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/textfile"
)

// parseJSON returns nil for a file without content.
func parseJSON(text string) (*node, error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	var any json.RawMessage
	if err := json.Unmarshal([]byte(text), &any); err != nil {
		return nil, jsonError(text, err)
	}
	p := jsonParser{dec: json.NewDecoder(strings.NewReader(text)), text: text, lines: newLines(text)}
	p.dec.UseNumber()
	return p.value()
}

func jsonError(text string, err error) error {
	var syntax *json.SyntaxError
	if !errors.As(err, &syntax) {
		return err
	}
	at := min(max(0, int(syntax.Offset)-1), len(text))
	for at > 0 && at < len(text) && !utf8.RuneStart(text[at]) {
		at--
	}
	line := lineAt(text, at)
	r, _ := utf8.DecodeRuneInString(text[at:])
	switch {
	case strings.ContainsRune(textfile.TypographicQuotes, r):
		return fmt.Errorf("line %d: typographic quote %c (%U); type quotes as \"", line, r, r)
	case strings.ContainsRune("}]", r) && strings.HasSuffix(strings.TrimSpace(text[:at]), ","):
		return fmt.Errorf("line %d: JSON allows no comma before %c", line, r)
	case strings.ContainsRune("/#", r):
		return fmt.Errorf("line %d: JSON allows no comments", line)
	case r == '\'':
		return fmt.Errorf("line %d: JSON requires double quotes (\") instead of single quotes", line)
	case r >= utf8.RuneSelf:
		return fmt.Errorf("line %d: invalid character %q", line, r)
	}
	return fmt.Errorf("line %d: %w", line, err)
}

// jsonParser converts valid JSON to nodes.
type jsonParser struct {
	dec   *json.Decoder
	text  string
	lines lines
}

func (p *jsonParser) value() (*node, error) {
	from := p.dec.InputOffset()
	token, err := p.dec.Token()
	if err != nil {
		return nil, err
	}
	out := &node{line: p.lines.at(int(p.dec.InputOffset()) - 1)}
	switch token := token.(type) {
	case json.Delim:
		out.kind = listNode
		if token == '{' {
			out.kind = mapNode
		}
		return out, p.children(out)
	case string:
		out.text = token
		return out, p.checkString(token, from, out.line)
	case json.Number:
		out.text, out.literal = token.String(), true
	case bool:
		out.text, out.literal = fmt.Sprint(token), true
	case nil:
		out.null = true
	}
	return out, nil
}

func (p *jsonParser) children(out *node) error {
	for p.dec.More() {
		var name *node
		if out.kind == mapNode {
			var err error
			if name, err = p.value(); err != nil {
				return err
			}
		}
		child, err := p.value()
		if err != nil {
			return err
		}
		if name == nil {
			out.children = append(out.children, child)
		} else if err := out.set(name.text, child); err != nil {
			return err
		}
	}
	_, err := p.dec.Token() // the closing bracket
	return err
}

// checkString returns an error if encoding/json has replaced an unpaired UTF-16 surrogate, such as
// \ud800, in value. The JSON text of value starts after the offset from.
func (p *jsonParser) checkString(value string, from int64, line int) error {
	if !strings.ContainsRune(value, utf8.RuneError) {
		return nil
	}
	raw := strings.ToLower(p.text[from:p.dec.InputOffset()])
	if strings.Count(value, string(utf8.RuneError)) > strings.Count(raw, string(utf8.RuneError))+strings.Count(raw, `\ufffd`) {
		return fmt.Errorf("line %d: %q contains an incomplete character (an unpaired surrogate, \\ud800 to \\udfff)", line, shorten(value))
	}
	return nil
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
