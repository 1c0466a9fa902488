package configfile

import (
	"crypto/rand"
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
	// Start the random placeholder with Q, so that it cannot form a valid escape sequence if it
	// follows a backslash. YAML has no escape \Q.
	mask := yamlMask("Q" + rand.Text()[:12])
	// Hide the characters and escape sequences that the YAML library would misread.
	masked := mask.hide(text)
	documents, err := decodeYAML(masked)
	if err != nil {
		return nil, errors.New(mask.reveal(yamlError(text, masked, err).Error(), false))
	}
	source := newYAMLSource(masked)
	complete := func(n *yaml.Node) error {
		source.markText(n)
		// For a key without a value, as in "name:", read the comment after the colon from the
		// source text. The YAML library is inconsistent about which node gets that comment.
		if isOmitted(n) {
			n.LineComment = commentStart(source.at(n))
		}
		if n.Anchor != "" && anchorWithColon.MatchString(source.at(n)) { // the library ends the name at the colon
			return fmt.Errorf("line %d: the name of an anchor cannot contain a colon; write a text that starts with & in quotes", n.Line)
		}
		n.Value = mask.reveal(n.Value, n.Style&yaml.DoubleQuotedStyle != 0)
		n.Tag, n.Anchor = mask.reveal(n.Tag, false), mask.reveal(n.Anchor, false) // for error messages
		return nil
	}
	for _, d := range documents {
		if err := walkYAML(d, complete); err != nil {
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

var (
	nonSpecificTag  = regexp.MustCompile(`\A(?:&[\w-]+\s+(?:#.*\s+)*)?!(?:<!>)?(?:\s|\z)`)
	anchorWithColon = regexp.MustCompile(`\A(?:!\S*\s+(?:#.*\s+)*)?&[\w-]+:`)
)

// yamlSource finds nodes in the text of a file, to read syntax that the library does not keep, such
// as the tag "!". Callers must ask for the nodes in the order of the file.
type yamlSource struct {
	rest         string
	line, column int // of the start of rest
}

func newYAMLSource(text string) *yamlSource { return &yamlSource{rest: text, line: 1, column: 1} }

// at returns the text from the start of n to the end of the file. A node starts at its anchor or
// tag, if it has one.
func (s *yamlSource) at(n *yaml.Node) string {
	for s.rest != "" && (s.line < n.Line || s.line == n.Line && s.column < n.Column) {
		r, size := utf8.DecodeRuneInString(s.rest)
		s.rest, s.column = s.rest[size:], s.column+1
		if r == '\n' || r == 0x85 || r == 0x2028 || r == 0x2029 || r == '\r' && !strings.HasPrefix(s.rest, "\n") {
			s.line, s.column = s.line+1, 1
		}
	}
	return s.rest
}

func (s *yamlSource) markText(n *yaml.Node) {
	if n.Kind != yaml.ScalarNode || n.Style != 0 {
		return
	}
	if text := s.at(n); text != "" && (text[0] == '!' || text[0] == '&') && nonSpecificTag.MatchString(text) {
		n.Tag, n.Style = "!!str", yaml.TaggedStyle
	}
}

// commentStart checks whether text begins with a YAML comment, ignoring leading spaces and tabs. If
// so, it returns the first two bytes of the comment, otherwise "".
func commentStart(text string) string {
	text = strings.TrimLeft(text, " \t")
	if strings.HasPrefix(text, "#") {
		return strings.TrimRight(text[:min(2, len(text))], "\r\n")
	}
	return ""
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

// yamlMask is a random word that hides text from the library, which reads YAML 1.1. The library
//   - rejects JSON's escapes \/ and \ud83d\ude00,
//   - replaces the character U+0085 by a space,
//   - treats each ? in brackets or after an anchor as syntax, and
//   - drops the first character of the following lines if U+FEFF is at the start of its buffer.
type yamlMask string

var (
	yamlVersion = regexp.MustCompile(`\A((?:[ \t]*(?:#.*)?\n|%TAG.*\n)*%YAML[ \t]+1\.)2`)
	jsonEscape  = regexp.MustCompile(`\\(?:\\|/|u[dD][89abAB][[:xdigit:]]{2}\\u[dD][c-fC-F][[:xdigit:]]{2})`)
)

func (m yamlMask) hide(text string) string {
	text = yamlVersion.ReplaceAllString(strings.TrimLeft(text, "\uFEFF"), "${1}1")
	text = jsonEscape.ReplaceAllStringFunc(text, func(escape string) string {
		if escape == `\\` {
			return escape
		}
		return string(m) + strings.ReplaceAll(escape[1:], `\`, "_")
	})
	return strings.NewReplacer("\u0085", string(m)+"N", "\uFEFF", string(m)+"B").Replace(m.hideQuestionMarks(text))
}

// hideQuestionMarks replaces each ? by a placeholder, except where it can be YAML's indicator of an
// explicit key, as in "? name".
func (m yamlMask) hideQuestionMarks(text string) string {
	const space = " \t\r\n"
	var b strings.Builder
	b.Grow(len(text))
	for i := range len(text) {
		if text[i] == '?' && (i > 0 && strings.IndexByte(space+"[{,", text[i-1]) < 0 ||
			i+1 < len(text) && strings.IndexByte(space+",]}", text[i+1]) < 0) {
			b.WriteString(string(m) + "Q")
		} else {
			b.WriteByte(text[i])
		}
	}
	return b.String()
}

// reveal restores the original text in a name or value in which [yamlMask.hide] has put
// placeholders. The parameter doubleQuoted says whether the text was in double quotes, because YAML
// interprets backslash escapes only there.
func (m yamlMask) reveal(text string, doubleQuoted bool) string {
	if !strings.Contains(text, string(m)) {
		return text
	}
	parts := strings.Split(text, string(m))
	for i := 1; i < len(parts); i++ {
		size := 1
		if parts[i][0] == 'u' {
			size = len("ud83d_ude00")
		}
		var hidden string
		switch code := strings.ReplaceAll(parts[i][:size], "_", `\`); {
		case code == "N":
			hidden = "\u0085"
		case code == "B":
			hidden = "\uFEFF"
		case code == "Q":
			hidden = "?"
		case !doubleQuoted:
			hidden = `\` + code
		case code == "/":
			hidden = code
		default:
			r, _ := unicodeEscape(code)
			hidden = string(r)
		}
		parts[i] = hidden + parts[i][size:]
	}
	return strings.Join(parts, "")
}

// checkSeparators rejects a text that is ambiguous because of the characters U+2028 or U+2029. They
// end a line in YAML 1.1, but not in YAML 1.2. Both versions are in use, and files rarely state
// theirs.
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

// yamlError adds the line and the probable cause to a syntax error of the YAML library. text is the
// user's file, and masked is the version from [yamlMask.hide] that the library has parsed.
func yamlError(text, masked string, err error) error {
	message := err.Error()
	prefix := yamlLine.FindStringSubmatch(message)
	if prefix == nil {
		return err
	}
	message = message[len(prefix[0]):]
	number, _ := strconv.Atoi(prefix[1]) // 0 without a line
	if len(text) <= maxSearchBytes {
		number = failingLine(masked)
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
		// YAML reads an unquoted password such as *secret as a reference to an anchor. Omit the
		// anchor's name, so that the error does not reveal the password.
		message = "unknown anchor; write a text that starts with * in quotes"
	}
	if strings.HasSuffix(message, "cannot start any token") {
		message += "; write a text that starts with @, % or ` in quotes"
	}
	if strings.HasSuffix(message, "expected node content") {
		message += "; write a text that starts with a colon, a comma or a bracket in quotes"
	}
	return fmt.Errorf("line %d: %s", number, message)
}

// failingLine returns the line number of the YAML syntax error in text. It searches for the
// shortest prefix of text that causes the same error. The YAML library's own line number is
// unreliable: it can be missing, or point to the start of the enclosing map.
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
