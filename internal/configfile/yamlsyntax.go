package configfile

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// yamlDocuments returns the documents that are not empty. It does not expand aliases.
func yamlDocuments(text string) ([]*yaml.Node, error) {
	mask := yamlMask("Q" + rand.Text()[:12]) // \Q is not an escape
	masked := mask.hide(text)
	documents, err := decodeYAML(masked)
	if err != nil {
		return nil, errors.New(strings.ReplaceAll(yamlError(masked, err).Error(), string(mask), `\`))
	}
	MarkYAMLTexts(masked, documents...)
	for _, d := range documents {
		if err := walkYAML(d, mask.restore); err != nil {
			return nil, err
		}
	}
	return documents, nil
}

func decodeYAML(text string) (documents []*yaml.Node, err error) {
	for dec := yaml.NewDecoder(strings.NewReader(text)); ; {
		document := new(yaml.Node)
		if err := dec.Decode(document); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return nil, err
		}
		if !isOmitted(document.Content[0]) {
			documents = append(documents, document)
		}
	}
}

var nonSpecificTag = regexp.MustCompile(`\A(?:&[\w-]+\s+(?:#.*\s+)*)?!(?:\s|\z)`)

// MarkYAMLTexts gives the type !!str to the values with the tag "!", as in "! 12" (YAML 1.2, 6.9.1). The library
// drops this tag, so the function reads it from source, the text from which the documents were decoded.
func MarkYAMLTexts(source string, documents ...*yaml.Node) {
	if !strings.Contains(source, "!") {
		return
	}
	line, column := 1, 1 // the position of source, which advances with the nodes
	mark := func(n *yaml.Node) error {
		if n.Kind != yaml.ScalarNode || n.Style != 0 {
			return nil
		}
		for source != "" && (line < n.Line || line == n.Line && column < n.Column) {
			r, size := utf8.DecodeRuneInString(source)
			source, column = source[size:], column+1
			if strings.ContainsRune("\n\u0085\u2028\u2029", r) || r == '\r' && !strings.HasPrefix(source, "\n") {
				line, column = line+1, 1
			}
		}
		if source != "" && (source[0] == '!' || source[0] == '&') && nonSpecificTag.MatchString(source) {
			n.Tag, n.Style = "!!str", yaml.TaggedStyle
		}
		return nil
	}
	for _, d := range documents {
		_ = walkYAML(d, mark) // mark returns no error
	}
}

// isOmitted reports whether the file contains no text for the value n.
func isOmitted(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Style == 0 && n.Value == "" }

// walkYAML calls visit for n and all nodes in it. It does not follow aliases.
func walkYAML(n *yaml.Node, visit func(*yaml.Node) error) error {
	if err := visit(n); err != nil {
		return err
	}
	for _, child := range n.Content {
		if err := walkYAML(child, visit); err != nil {
			return err
		}
	}
	return nil
}

// yamlMask is a random word that hides syntax of YAML 1.2 from the library, which reads YAML 1.1. The
// library rejects JSON's escapes \/ and \ud83d\ude00, and replaces the character U+0085 by a space.
type yamlMask string

var (
	yamlVersion = regexp.MustCompile(`\A((?:[ \t]*(?:#.*)?\n|%TAG.*\n)*%YAML[ \t]+1\.)2`)
	jsonEscape  = regexp.MustCompile(`\\(?:\\|/|u[dD][89abAB][[:xdigit:]]{2}\\u[dD][c-fC-F][[:xdigit:]]{2})`)
)

func (m yamlMask) hide(text string) string {
	text = yamlVersion.ReplaceAllString(text, "${1}1")
	text = jsonEscape.ReplaceAllStringFunc(text, func(escape string) string {
		if escape == `\\` {
			return escape
		}
		return string(m) + strings.ReplaceAll(escape[1:], `\`, "_")
	})
	return strings.ReplaceAll(text, "\u0085", string(m)+"N")
}

// restore reverses hide for the value of n. Escapes have a meaning only in double quotes.
func (m yamlMask) restore(n *yaml.Node) error {
	n.Tag = strings.ReplaceAll(n.Tag, string(m), `\`) // for error messages
	if !strings.Contains(n.Value, string(m)) {
		return nil
	}
	parts := strings.Split(n.Value, string(m))
	for i := 1; i < len(parts); i++ {
		size := 1
		if parts[i][0] == 'u' {
			size = len("ud83d_ude00")
		}
		text := `\` + strings.ReplaceAll(parts[i][:size], "_", `\`)
		if text == `\N` {
			text = "\u0085"
		} else if n.Style&yaml.DoubleQuotedStyle != 0 {
			if err := json.Unmarshal([]byte(`"`+text+`"`), &text); err != nil {
				return fmt.Errorf("line %d: %w", n.Line, err)
			}
		}
		parts[i] = text + parts[i][size:]
	}
	n.Value = strings.Join(parts, "")
	return nil
}

// checkSeparators returns an error if the documents depend on whether U+2028 and U+2029 end a line, as in YAML 1.1,
// or are normal characters, as in YAML 1.2. Programs write both versions, usually without naming the version.
func checkSeparators(text string, documents []*yaml.Node) error {
	first := strings.IndexAny(text, "\u2028\u2029")
	if first < 0 {
		return nil
	}
	word := "S" + rand.Text()[:12]
	asText := strings.NewReplacer("\u2028", word+"L", "\u2029", word+"P")
	var equal func(a, b *yaml.Node) bool
	equal = func(a, b *yaml.Node) bool {
		return a.Kind == b.Kind && asText.Replace(a.Value) == asText.Replace(b.Value) && slices.EqualFunc(a.Content, b.Content, equal)
	}
	if other, err := yamlDocuments(asText.Replace(text)); err == nil && slices.EqualFunc(documents, other, equal) {
		return nil
	}
	r, _ := utf8.DecodeRuneInString(text[first:])
	return fmt.Errorf(`line %d: the invisible character %U ends a line in YAML 1.1, but not in YAML 1.2; `+
		`delete it, or write \u%04x in double quotes`, 1+strings.Count(text[:first], "\n"), r, r)
}

var yamlLine = regexp.MustCompile(`^yaml: (?:line (\d+): )?`)

// maxSearchBytes is the size of the largest file in which [failingLine] searches.
const maxSearchBytes = 1 << 20

// yamlError rewrites an error of the YAML library, so that it contains the line and the probable cause.
func yamlError(text string, err error) error {
	message := err.Error()
	prefix := yamlLine.FindStringSubmatch(message)
	if prefix == nil {
		return err
	}
	message = message[len(prefix[0]):]
	number, _ := strconv.Atoi(prefix[1]) // 0 without a line
	if len(text) <= maxSearchBytes {
		number = failingLine(text)
	}
	if number == 0 {
		return errors.New(message)
	}
	all := strings.Split(text, "\n")
	for n, checked := min(number, len(all)), 0; n >= 1 && checked < 2; n-- { // the cause can be in the previous line
		line := all[n-1]
		if content := strings.Trim(line, " "); content == "" || content[0] == '#' {
			continue
		}
		checked++
		if indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]; strings.Contains(indent, "\t") {
			return fmt.Errorf("line %d: the line starts with a tab; use spaces for the indentation", n)
		}
		if i := strings.IndexFunc(line, invisible); i >= 0 && !strings.ContainsAny(line[:i], `"'`) {
			r, _ := utf8.DecodeRuneInString(line[i:])
			return invisibleError(n, r)
		}
	}
	if strings.HasPrefix(message, "unknown anchor") {
		message += "; write a text that starts with * in quotes"
	}
	if strings.HasSuffix(message, "cannot start any token") {
		message += "; write a text that starts with @, % or ` in quotes"
	}
	return fmt.Errorf("line %d: %s", number, message)
}

// failingLine returns the number of lines of text that the library must read to report the same error as for
// the whole text. The library's own number is missing for some errors, and is often the start of the
// enclosing map.
func failingLine(text string) int {
	message := func(text string) string {
		_, err := decodeYAML("\n" + text) // the library treats positions in the first line as unknown
		return fmt.Sprint(err)
	}
	want, ends := message(text), newLines(text)
	return 1 + sort.Search(len(ends), func(i int) bool { return message(text[:ends[i]+1]) == want })
}

func invisibleError(line int, r rune) error {
	return fmt.Errorf("line %d: the line contains the invisible character %U; type a space instead", line, r)
}
