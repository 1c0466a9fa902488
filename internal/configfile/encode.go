package configfile

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v3"
)

// Encode returns a file that [Parse] converts back to the same entries. If a key or its value has no
// exact representation in the format, the error is a [KeyError].
func Encode(format Format, entries []Entry) ([]byte, error) {
	data, err := encode(format, entries)
	if err != nil {
		return nil, err
	}
	parsed, err := Parse(format, data)
	if err == nil {
		err = equalEntries(parsed, entries)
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
		var parsed []Entry
		if invalid == nil {
			parsed, invalid = Parse(format, data)
		}
		if invalid != nil || equalEntries(parsed, []Entry{e}) != nil {
			return &KeyError{Key: e.Key, Err: errNotLossless}
		}
	}
	return err
}

func encode(format Format, entries []Entry) ([]byte, error) {
	if format == Env {
		return encodeEnv(entries)
	}
	root := nested(entries)
	var out bytes.Buffer
	var err error
	switch format {
	case YAML:
		enc := yaml.NewEncoder(&out)
		enc.SetIndent(2)
		err = enc.Encode(root)
	case JSON:
		enc := json.NewEncoder(&out)
		enc.SetEscapeHTML(false)
		enc.SetIndent("", "  ")
		err = enc.Encode(root)
	case TOML:
		err = toml.NewEncoder(&out).Encode(root)
	default:
		err = fmt.Errorf("unknown format %q", format)
	}
	return out.Bytes(), err
}

// nested converts the entries to nested maps. If possible, key "a/b" becomes {"a": {"b": value}}.
func nested(entries []Entry) map[string]any {
	keys := make([]string, len(entries))
	for i := range entries {
		keys[i] = entries[i].Key
	}
	root := map[string]any{}
	for i, path := range splitKeys(keys) {
		level, last := root, len(path)-1
		for _, name := range path[:last] {
			next, ok := level[name].(map[string]any)
			if !ok {
				next = map[string]any{}
				level[name] = next
			}
			level = next
		}
		level[path[last]] = string(entries[i].Value)
	}
	return root
}

func encodeEnv(entries []Entry) ([]byte, error) {
	var out bytes.Buffer
	for _, e := range entries {
		if !VariableName.MatchString(e.Key) {
			return nil, &KeyError{Key: e.Key, Err: fmt.Errorf("a variable name must contain only letters, digits and underscores")}
		}
		value := string(e.Value)
		if strings.ContainsAny(value, "'\r") {
			value = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "\r", `\r`, "$", `\$`).Replace(value) + `"`
		} else if value != "" {
			value = "'" + value + "'"
		}
		fmt.Fprintf(&out, "%s=%s\n", e.Key, value)
	}
	return out.Bytes(), nil
}
