package coordination

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"
)

// tagList is the value of the flag --tag.
type tagList struct {
	tags     *[]string
	warnings io.Writer
}

var _ pflag.SliceValue = tagList{}

func (l tagList) Set(text string) error {
	tags, err := splitTags(text)
	for i := 1; i < len(tags); i++ {
		if strings.Contains(tags[i-1], "=") && !strings.Contains(tags[i], "=") { // as in entrypoints=web,websecure
			fmt.Fprintf(l.warnings, "Warning: %q and %q are two tags. For a comma within a tag, write '\\,'; for two tags, repeat --tag.\n",
				tags[i-1], tags[i])
		}
	}
	*l.tags = append(*l.tags, tags...)
	return err
}

func (l tagList) String() string              { return joinTags(*l.tags) }
func (l tagList) Type() string                { return "stringSlice" }
func (l tagList) GetSlice() []string          { return *l.tags }
func (l tagList) Append(tag string) error     { return l.Replace(append(*l.tags, tag)) }
func (l tagList) Replace(tags []string) error { *l.tags = tags; return nil }

// splitTags splits text at each comma that is outside of brackets, double quotes and backticks, and
// does not follow a backslash.
func splitTags(text string) (tags []string, _ error) {
	if text == "" {
		return nil, nil
	}
	var quote byte
	start, depth, enclosedComma := 0, 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case strings.HasPrefix(text[i:], `\,`):
			i++
		case c == ',' && (quote != 0 || depth > 0):
			enclosedComma = true
		case c == ',':
			tags, start, enclosedComma = append(tags, unquoteTag(text[start:i])), i+1, false
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '"' || c == '`':
			quote = c
		case c == '(' || c == '[' || c == '{':
			depth++
		case c == ')' || c == ']' || c == '}':
			depth = max(0, depth-1)
		}
	}
	if enclosedComma && (quote != 0 || depth > 0) {
		return nil, errors.New(`a bracket or quotation mark is not closed: for a comma within a tag, write '\,'; for two tags, repeat --tag`)
	}
	return append(tags, unquoteTag(text[start:])), nil
}

// unquoteTag replaces each `\,` in a service tag by a comma. It also removes CSV-style double
// quotes around the tag, for consistency with other flags that take a list.
func unquoteTag(tag string) string {
	if end := len(tag) - 1; end > 0 && tag[0] == '"' && tag[end] == '"' && !strings.Contains(strings.ReplaceAll(tag[1:end], `""`, ""), `"`) {
		tag = strings.ReplaceAll(tag[1:end], `""`, `"`)
	}
	return strings.ReplaceAll(tag, `\,`, ",")
}

// joinTags joins tags with commas. It escapes a comma within a tag with a backslash.
func joinTags(tags []string) string {
	escaped := make([]string, len(tags))
	for i, tag := range tags {
		escaped[i] = strings.ReplaceAll(tag, ",", `\,`)
	}
	return strings.Join(escaped, ",")
}
