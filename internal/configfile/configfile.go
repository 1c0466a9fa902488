// Package configfile reads and writes configurations in files: a directory with one file per key, or
// a YAML, JSON, TOML or .env file with one key per leaf. If the package reads a file that it has
// written, the result contains exactly the same keys and values.
package configfile

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/textfile"
)

// Entry is a key with its value.
type Entry struct {
	Key   string
	Value []byte
	// Source is the position of the entry in the input, for error messages: a path, or a line number.
	Source string
}

// Format is the format of a configuration in a single file.
type Format string

// The formats.
const (
	YAML Format = "yaml"
	JSON Format = "json"
	TOML Format = "toml"
	Env  Format = "env"
)

// Formats contains all formats.
var Formats = []Format{YAML, JSON, TOML, Env}

// File is the content of a configuration file.
type File struct {
	Entries []Entry
	// Warnings describes the parts of the file that are in no entry, although the author probably expects
	// them there. Each warning starts with its line number.
	Warnings []string
}

// FormatOf returns the format of a file by its name, or an error if the name has no known extension.
func FormatOf(path string) (Format, error) {
	name := strings.ToLower(filepath.Base(path))
	switch ext := strings.TrimPrefix(filepath.Ext(name), "."); {
	case slices.Contains(Formats, Format(ext)):
		return Format(ext), nil
	case ext == "yml":
		return YAML, nil
	case strings.HasPrefix(name, ".env."):
		return Env, nil
	case ext == "jsonl" || ext == "ndjson":
		return "", fmt.Errorf("%s contains JSON lines; 'concord load' imports this format", path)
	}
	return "", fmt.Errorf("%s has no known format: the name must end with .yaml, .yml, .json, .toml or .env", path)
}

// Parse converts the content of a configuration file to entries, one for each leaf of its nested
// maps. The key of an entry is the path to the leaf, with "/" between the names.
// docs/CONFIGURATION.md describes how values are converted. An error contains the line number.
func Parse(format Format, data []byte) (File, error) {
	text, err := decodeText(data)
	if err != nil {
		return File{}, err
	}
	if format == Env {
		return parseEnv(text)
	}
	root, err := parseTree(format, text)
	if err != nil || root == nil {
		return File{}, err
	}
	if root.kind != mapNode {
		return File{}, fmt.Errorf("line %d: the file must contain a map of names and values", max(1, root.line))
	}
	var out collector
	if err := root.flattenMap(nil, &out); err != nil {
		return File{}, err
	}
	return out.File, nil
}

// parseTree returns the values of a file, or nil for a file without content. The tree is within the
// limits also if its shared nodes are expanded.
func parseTree(format Format, text string) (*node, error) {
	parse := map[Format]func(string) (*node, error){YAML: parseYAML, JSON: parseJSON, TOML: parseTOML}[format]
	if parse == nil {
		return nil, fmt.Errorf("unknown format %q", format)
	}
	root, err := parse(text)
	if err != nil || root == nil {
		return nil, err
	}
	b := newBudget(text)
	b.values-- // the root is not a value
	return root, b.measure(root, 0, 0)
}

func decodeText(data []byte) (string, error) {
	if line, broken := textfile.BrokenUTF16(data); broken {
		return "", fmt.Errorf("line %d: the line contains an incomplete UTF-16 character; save the file with the encoding UTF-8", line)
	}
	text := textfile.Decode(data)
	return text, checkEncoding(text)
}

func checkEncoding(text string) error {
	if i := strings.IndexByte(text, 0); i >= 0 {
		return fmt.Errorf("line %d: the file contains a zero byte; it is not a text file", lineAt(text, i))
	}
	if start := strings.TrimSpace(text); strings.HasPrefix(start, "```") {
		return fmt.Errorf("line %d: the line with ``` is from a Markdown document; delete it", lineAt(text, strings.Index(text, "```")))
	}
	for i, r := range text {
		if r == utf8.RuneError && !strings.HasPrefix(text[i:], string(utf8.RuneError)) {
			return fmt.Errorf("line %d: the character after %q is not in UTF-8; save the file with the encoding UTF-8",
				lineAt(text, i), lastWord(text[:i]))
		}
	}
	return nil
}

// lastWord returns at most the last 20 bytes of the last line of text.
func lastWord(text string) string {
	text = text[strings.LastIndexByte(text, '\n')+1:]
	from := max(0, len(text)-20)
	for from < len(text) && !utf8.RuneStart(text[from]) {
		from++
	}
	return text[from:]
}

func lineAt(text string, offset int) int { return 1 + strings.Count(text[:offset], "\n") }

type collector struct {
	File
	index map[string]int
}

func (c *collector) add(e Entry) error {
	if e.Key == "" {
		return fmt.Errorf("%s: the name is empty", e.Source)
	}
	if len(c.Entries) == maxValues {
		return fmt.Errorf("%s: %w", e.Source, errTooManyValues)
	}
	if c.index == nil {
		c.index = map[string]int{}
	}
	if first, ok := c.index[e.Key]; ok {
		return fmt.Errorf("%s: the key %q exists already, in %s", e.Source, e.Key, c.Entries[first].Source)
	}
	c.index[e.Key] = len(c.Entries)
	c.Entries = append(c.Entries, e)
	return nil
}

// warnOfSyntax adds the warning for a text such as #1e90ff that the format does not treat as a value.
func (c *collector) warnOfSyntax(line int, key string, start byte) {
	c.warn(line, "the text that starts with %c is not stored in %q; if it belongs to the value, write it in quotes", start, key)
}

func (c *collector) warn(line int, format string, args ...any) {
	c.Warnings = append(c.Warnings, fmt.Sprintf("line %d: ", line)+fmt.Sprintf(format, args...))
}

// looksLikeValue reports whether a comment has no space after its #.
func looksLikeValue(comment string) bool {
	return len(comment) > 1 && comment[0] == '#' && !strings.ContainsAny(comment[1:2], "# \t")
}

// checkUnquoted returns an error if a name or value without quotes starts with a typographic quote,
// or starts or ends with an invisible character. Such text is usually copied from a web page or a
// document, and the user does not see the difference.
func checkUnquoted(text string, line int) error {
	const advice = "delete it, or write the text in quotes"
	first, _ := utf8.DecodeRuneInString(text)
	last, _ := utf8.DecodeLastRuneInString(text)
	switch {
	case text == "":
		return nil
	case strings.ContainsRune(textfile.TypographicQuotes, first):
		return fmt.Errorf("line %d: %s starts with the typographic quote %c (%U); type quotes as \" or '. "+
			"If the text really starts with this character, write the text in quotes", line, shorten(text), first, first)
	case invisible(first):
		return fmt.Errorf("line %d: %q starts with the invisible character %U; %s", line, shorten(text), first, advice)
	case invisible(last):
		return fmt.Errorf("line %d: %q ends with the invisible character %U; %s", line, shorten(text), last, advice)
	}
	if value, _, found := strings.Cut(text, "# "); found { // a comment starts only after a normal space
		if r, _ := utf8.DecodeLastRuneInString(value); invisible(r) {
			return invisibleError(line, r)
		}
	}
	return nil
}

// invisible reports whether editors display r as a space or not at all.
func invisible(r rune) bool {
	return r == 0xa0 || r == 0xad || r == 0xfeff || r == 0x3000 || 0x2000 <= r && r <= 0x200f || 0x2028 <= r && r <= 0x202f || r == 0x2060
}

func shorten(text string) string {
	const limit = 40
	if runes := []rune(text); len(runes) > limit {
		return string(runes[:limit]) + "…"
	}
	return text
}

// equalEntries returns an error if the entries differ. The error names the first missing or changed
// key, if there is one.
func equalEntries(got, want []Entry) error {
	values := map[string][]byte{}
	for _, e := range got {
		values[e.Key] = e.Value
	}
	for _, e := range want {
		if value, ok := values[e.Key]; !ok || !bytes.Equal(value, e.Value) {
			return &KeyError{Key: e.Key, Err: errNotLossless}
		}
	}
	if len(got) != len(want) {
		return errNotLossless
	}
	return nil
}

var errNotLossless = errors.New("the file format cannot represent the key and its value exactly")

// KeyError is an error about a single key.
type KeyError struct {
	Key string
	Err error
}

// Error returns the message with the key.
func (e *KeyError) Error() string { return fmt.Sprintf("key %q: %v", e.Key, e.Err) }

// Unwrap returns the cause.
func (e *KeyError) Unwrap() error { return e.Err }
