// Package configfile reads and writes configurations in YAML, JSON, TOML, .env and .properties
// files, with one key per leaf. If the package reads a file that it has written, the result
// contains exactly the same keys and values.
package configfile

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/text/textfile"
)

// Entry is a key with its value.
type Entry struct {
	Key   string
	Value []byte
	// Source is the position of the entry in the input, for error messages: a path, or a line
	// number.
	Source string
	// Null is true if the file contains null or no value. Value is then empty.
	Null bool
	// List is true if this entry's value is a list in the configuration file. Value then contains
	// the list as JSON.
	List bool
	// Text is true if the file gives the value the type string, as with "80" instead of 80 in JSON.
	// It is false for file formats without types.
	Text bool
	// Path is nil unless the format has nested maps.
	Path *Path

	// outline, if set, is a variant of Key that [Merge] splits at slashes to find the nested maps.
	// In it, a single name such as "/api/v1" is written as ".api.v1", so that the name is not
	// split.
	outline string
	// typed is the value as a boolean, number or list. If it is set, [Encode] writes it instead of
	// the string value; see [WithTypes].
	typed *typedValue
}

// Format is the format of a configuration in a single file.
type Format string

// The formats.
const (
	YAML Format = "yaml"
	JSON Format = "json"
	TOML Format = "toml"
	Env  Format = "env"
	// Properties is the format of Java.
	Properties Format = "properties"
)

// Formats contains all formats.
var Formats = []Format{YAML, JSON, TOML, Env, Properties}

// File is the content of a configuration file.
type File struct {
	Entries []Entry
	// EmptyMaps contains the paths of the empty maps in the file. An empty map produces no entry.
	EmptyMaps []*Path
	// Warnings describes the parts of the file that are not stored in any key, although the author
	// probably expects them to be. Each warning starts with its line number.
	Warnings []string
}

// FormatOf returns the format of a file by its name, or an error if the name has no known
// extension.
func FormatOf(path string) (Format, error) {
	name := strings.ToLower(filepath.Base(path))
	switch ext := strings.TrimPrefix(filepath.Ext(name), "."); {
	case slices.Contains(Formats, Format(ext)):
		return Format(ext), nil
	case ext == "yml":
		return YAML, nil
	case ext == "jsonc":
		return JSON, nil
	case strings.HasPrefix(name, ".env."):
		return Env, nil
	case ext == "jsonl" || ext == "ndjson":
		return "", fmt.Errorf("%s contains JSON lines; 'concord load' imports this format", path)
	}
	return "", fmt.Errorf("%s has no known format: the name must end with .yaml, .yml, .json, .jsonc, .toml, .env or .properties", path)
}

// Document is one document in a configuration file. Only YAML and .properties files can contain
// several documents.
type Document struct {
	File
	// Line is the line of the file at which the document starts. It is 0 if the document was read
	// from a directory.
	Line int
}

// Parse converts the content of a configuration file with one document to entries, one for each
// leaf of its nested maps. The key of an entry is the path to the leaf, with "/" between the names.
// docs/reference/input-files.md describes how values are converted. An error contains the line
// number.
func Parse(format Format, data []byte) (File, error) {
	documents, err := ParseDocuments(format, data)
	switch {
	case err != nil || len(documents) == 0:
		return File{}, err
	case len(documents) > 1:
		return File{}, secondDocumentError(documents[1].Line)
	}
	return documents[0].File, nil
}

func secondDocumentError(line int) error {
	return fmt.Errorf("line %d: a second document starts here; the file can contain only one", line)
}

// ParseDocuments is like [Parse] for a file that can contain several documents, as YAML does with
// "---". It returns all non-empty documents.
func ParseDocuments(format Format, data []byte) (documents []Document, _ error) {
	text, err := DecodeText(data)
	switch {
	case err != nil:
		return nil, err
	case format == Properties:
		return parseProperties(text)
	case format == Env:
		file, err := parseEnv(text)
		return []Document{{file, 1}}, err
	}
	trees, err := parseTrees(format, text)
	if err != nil {
		return nil, err
	}
	for _, t := range trees {
		if t.root.kind != mapNode {
			return nil, fmt.Errorf("line %d: the file must contain a map of names and values", max(1, t.root.line))
		}
		var out collector
		if err := t.root.flattenMap(nil, nil, nil, &out); err != nil {
			return nil, err
		}
		out.warnOfEmptyMaps()
		documents = append(documents, Document{out.File, t.line})
	}
	return documents, nil
}

// tree is one parsed document of a configuration file. The field line is the line number at which
// the document starts.
type tree struct {
	root *node
	line int
}

// parseTrees returns the documents that are not empty. It fails if they together exceed the size
// limits, counting each YAML alias as a copy of its value.
func parseTrees(format Format, text string) (trees []tree, err error) {
	switch parse := map[Format]func(string) (*node, error){JSON: parseJSON, TOML: parseTOML}[format]; {
	case format == YAML:
		trees, err = parseYAML(text)
	case parse == nil:
		err = fmt.Errorf("unknown format %q", format)
	default:
		var root *node
		root, err = parse(text)
		if root != nil {
			trees = []tree{{root, 1}}
		}
	}
	b := newBudget(text)
	b.values-- // the root is not a value
	for i := 0; err == nil && i < len(trees); i++ {
		err = b.measure(trees[i].root, 0, 0)
	}
	return trees, err
}

// DecodeText returns the content of a text file in UTF-8, or an error with the line that is not
// text.
func DecodeText(data []byte) (string, error) {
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
			return fmt.Errorf("line %d: byte %d of the line is not in UTF-8; save the file with the encoding UTF-8",
				lineAt(text, i), i-strings.LastIndexByte(text[:i], '\n'))
		}
	}
	return nil
}

func lineAt(text string, offset int) int { return 1 + strings.Count(text[:offset], "\n") }

type collector struct {
	File
	index map[string]int
	// firstEmpty describes the first empty map in the file. Only this map is named in a warning,
	// because some files, such as Helm values, have hundreds of empty maps.
	firstEmpty string
	splitsName bool // true after the warning about a name that contains a slash
}

func (c *collector) warnOfEmptyMaps() {
	const advice = "to store the text {}, write it in quotes"
	if len(c.EmptyMaps) == 1 {
		c.Warnings = append(c.Warnings, c.firstEmpty+" is empty, so no key is written for it; "+advice)
	} else if len(c.EmptyMaps) > 1 {
		c.Warnings = append(c.Warnings,
			fmt.Sprintf("%s and %d more are empty, so no keys are written for them; %s", c.firstEmpty, len(c.EmptyMaps)-1, advice))
	}
}

func (c *collector) add(e Entry) error {
	if e.Key == "" {
		return fmt.Errorf("%s: the name is empty", e.Source)
	}
	if len(c.Entries) == MaxValues {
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

// warnOfSyntax warns that text which was probably meant as a value has been read as file syntax.
// For example, an unquoted hex color is read as a comment. start is the first character of the lost
// text.
func (c *collector) warnOfSyntax(line int, key string, start byte) {
	c.warn(line, "the text that starts with %c is not stored in %q; if it belongs to the value, write it in quotes", start, key)
}

func (c *collector) warn(line int, format string, args ...any) {
	c.Warnings = append(c.Warnings, fmt.Sprintf("line %d: ", line)+fmt.Sprintf(format, args...))
}

// looksLikeValue reports whether a comment was probably meant as a value, such as #1e90ff, because
// no space follows its #.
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
	case first == '`':
		return fmt.Errorf("line %d: the text starts with a backtick, which is no quote here, and runs no command; write it in single quotes",
			line)
	case strings.ContainsRune(textfile.TypographicQuotes, first):
		return fmt.Errorf("line %d: the text starts with the typographic quote %c (%U); type quotes as \" or '. "+
			"If the text really starts with this character, write the text in quotes", line, first, first)
	case invisible(first):
		return fmt.Errorf("line %d: the text starts with the invisible character %U; %s", line, first, advice)
	case invisible(last):
		return fmt.Errorf("line %d: the text ends with the invisible character %U; %s", line, last, advice)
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
	return r == 0xa0 || r == 0xad || r == 0xfeff || r == 0x3000 ||
		0x2000 <= r && r <= 0x200f || 0x2028 <= r && r <= 0x202f || 0x205f <= r && r <= 0x2069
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
