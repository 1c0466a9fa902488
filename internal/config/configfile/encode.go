package configfile

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v3"
)

// Encode returns a file that [Parse] converts back to the same entries. If a key or its value has
// no exact representation in the format, the error is a [KeyError].
func Encode(format Format, entries []Entry) ([]byte, error) {
	data, err := encode(format, entries)
	if err != nil {
		return nil, err
	}
	parsed, err := Parse(format, data)
	if err == nil {
		err = equalEntries(parsed.Entries, entries)
	}
	if err == nil {
		return data, nil
	}
	return nil, firstInvalid(format, entries, err)
}

// firstInvalid encodes each entry separately. It returns a [KeyError] for the first entry that the
// format cannot represent exactly. If there is no such entry, it returns err.
func firstInvalid(format Format, entries []Entry, err error) error {
	for _, e := range entries {
		data, invalid := encode(format, []Entry{e})
		var parsed File
		if invalid == nil {
			parsed, invalid = Parse(format, data)
		}
		if invalid != nil || equalEntries(parsed.Entries, []Entry{e}) != nil {
			return &KeyError{Key: e.Key, Err: errNotLossless}
		}
	}
	return err
}

func encode(format Format, entries []Entry) ([]byte, error) {
	if format == Env {
		return encodeEnv(entries)
	}
	var out bytes.Buffer
	var err error
	switch format {
	case YAML:
		enc := yaml.NewEncoder(&out)
		enc.SetIndent(2)
		err = enc.Encode(nested[yamlText](entries))
	case JSON:
		enc := json.NewEncoder(&out)
		enc.SetEscapeHTML(false)
		enc.SetIndent("", "  ")
		err = enc.Encode(nested[string](entries))
	case Properties:
		return encodeProperties(entries), nil
	case TOML:
		err = toml.NewEncoder(&out).EnableMarshalerInterface().Encode(nested[string](entries))
	default:
		err = fmt.Errorf("unknown format %q", format)
	}
	return out.Bytes(), err
}

// maxLevels limits the nesting of maps in an exported file, because each level adds indentation.
// Normally, each slash in a key starts a nested map. At this depth, the rest of the key becomes a
// single name, such as "x/y/z".
const maxLevels = 100

// nested converts the entries to nested maps. If possible, key "a/b" becomes {"a": {"b": value}}.
func nested[Text ~string](entries []Entry) map[Text]any {
	keys := make([]string, len(entries))
	for i := range entries {
		keys[i] = entries[i].Key
	}
	root := map[Text]any{}
	for i, path := range SplitKeys(keys) {
		level, last := root, min(len(path), maxLevels)-1
		for _, name := range path[:last] {
			next, ok := level[Text(name)].(map[Text]any)
			if !ok {
				next = map[Text]any{}
				level[Text(name)] = next
			}
			level = next
		}
		var value any = Text(entries[i].Value)
		if entries[i].typed != nil {
			value = entries[i].typed
		}
		level[Text(strings.Join(path[last:], "/"))] = value
	}
	return root
}

// yamlText is a string that is quoted in YAML output where necessary, so that it is read back
// unchanged.
type yamlText string

// MarshalYAML forces double quotes if the YAML library would otherwise write the text in a style
// that [Parse] rejects, or reads as a different text.
func (t yamlText) MarshalYAML() (any, error) {
	text := string(t)
	special := func(r rune) bool { return r != '\n' && r != '\t' && !unicode.IsGraphic(r) }
	indented := strings.Contains(text, "\n") && strings.ContainsAny(text[:1], " \t\n")
	reserved := text == "<<" || text == "=" // these texts have a special meaning in YAML 1.1
	if utf8.ValidString(text) && (reserved || indented || strings.ContainsFunc(text, special) || checkUnquoted(text, 0) != nil) {
		return &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: text}, nil
	}
	return text, nil
}

// doubleQuoted escapes text for a double-quoted string of a POSIX shell. [Parse] would read CR LF
// as a single line end. To preserve both characters, a line continuation (backslash, newline) is
// inserted between them.
var doubleQuoted = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`", "\r\n", "\r\\\n\n")

// encodeEnv returns a file from which [Parse] and POSIX shells read the same values.
func encodeEnv(entries []Entry) ([]byte, error) {
	var out bytes.Buffer
	for _, e := range entries {
		if !VariableName.MatchString(e.Key) {
			return nil, &KeyError{Key: e.Key, Err: fmt.Errorf("a variable name must contain only letters, digits and underscores")}
		}
		value := string(e.Value)
		if strings.ContainsAny(value, "'\r") {
			value = `"` + doubleQuoted.Replace(value) + `"`
		} else if value != "" {
			value = "'" + value + "'"
		}
		fmt.Fprintf(&out, "%s=%s\n", e.Key, value)
	}
	return out.Bytes(), nil
}

// SplitKeys splits each key at slashes. The last part is the name of a file or leaf, and the other
// parts are the names of directories or maps. Joining the parts with "/" gives the key again.
//
// A key is not split where this would give an empty part, or a directory with the name of another
// key. For example, "a/b" is not split if the key "a" exists.
func SplitKeys(keys []string) [][]string {
	exists := make(map[string]bool, len(keys))
	for _, key := range keys {
		exists[key] = true
	}
	paths := make([][]string, len(keys))
	for i, key := range keys {
		start := 0
		for j := 1; j < len(key)-1; j++ {
			if key[j] == '/' && j > start && key[j+1] != '/' && !exists[key[:j]] {
				paths[i] = append(paths[i], key[start:j])
				start = j + 1
			}
		}
		paths[i] = append(paths[i], key[start:])
	}
	return paths
}
