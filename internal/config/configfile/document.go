package configfile

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/internal/text/textfile"
)

var errNoDocument = errors.New("it contains no map and no list")

// DocumentFormat returns [JSON] or [YAML] if a value is a document in this format, otherwise "".
func DocumentFormat(value []byte) Format {
	for _, format := range []Format{JSON, YAML} {
		if CheckDocument(format, value) == nil {
			return format
		}
	}
	return ""
}

// CheckDocument checks that value is valid JSON or YAML, and contains a map or a list. A single
// scalar is rejected. Multiple YAML documents and arbitrary tags are allowed, because another
// program interprets the value.
func CheckDocument(format Format, value []byte) error {
	text := textfile.Decode(value)
	if format == JSON {
		if start := strings.TrimSpace(text); start == "" {
			return errNoDocument
		} else if err := json.Unmarshal([]byte(text), new(json.RawMessage)); err != nil {
			return jsonError(text, err)
		} else if start[0] != '{' && start[0] != '[' {
			return errNoDocument
		}
		return strictjson.Check([]byte(text))
	}
	documents, err := yamlDocuments(text)
	if err != nil {
		return err
	}
	result := errNoDocument
	for _, d := range documents {
		if err := walkYAML(d, checkUniqueNames); err != nil {
			return err
		}
		if d.Content[0].Kind != yaml.ScalarNode {
			result = nil
		}
	}
	return result
}

func checkUniqueNames(n *yaml.Node) error {
	if n.Kind != yaml.MappingNode {
		return nil
	}
	var names node
	for i := 0; i < len(n.Content); i += 2 {
		if name := n.Content[i]; name.Kind == yaml.ScalarNode && name.Tag != "!!merge" {
			if err := names.set(name.Value, &node{line: name.Line}); err != nil {
				return err
			}
		}
	}
	return nil
}

// ToJSON converts a YAML, JSON or TOML file to JSON. The file must have a single map at its top
// level. Text that is already valid JSON is returned unchanged.
func ToJSON(format Format, text string) (string, error) {
	if json.Valid([]byte(text)) {
		return text, CheckDocument(JSON, []byte(text))
	}
	trees, err := parseTrees(format, text)
	if err != nil {
		return "", err
	} else if len(trees) != 1 || trees[0].root == nil || trees[0].root.kind != mapNode {
		return "", errors.New("the file must contain one map")
	}
	var line strings.Builder
	var indented bytes.Buffer
	err = cmp.Or(trees[0].root.writeJSON(&line, ":"), json.Indent(&indented, []byte(line.String()), "", "  "))
	return indented.String(), err
}
