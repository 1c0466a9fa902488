package serve

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/textfile"
)

// readSettings reads a settings file, and returns a map from setting names to values. Each value is
// the original text from the file. For example, 0123 is returned as "0123", although YAML defines
// it as a number.
func readSettings(path string, names map[string]bool) (map[string]string, error) {
	values := map[string]string{}
	if path == "" {
		return values, nil
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, cmdutil.Usage(fmt.Errorf("read settings file: %w", err),
			"Check the path in --config or CONCORD_CONFIG, and the permissions of the file.")
	}
	items, err := yamlItems(textfile.Decode(data))
	for i := 0; err == nil && i+1 < len(items); i += 2 {
		name := items[i].Value
		if !names[name] {
			return nil, unknownSetting(fmt.Sprintf("unknown setting %q in %s", name, path), name, names)
		}
		if _, exists := values[name]; exists {
			err = fmt.Errorf("line %d: setting %s is set twice", items[i].Line, name)
		} else if values[name], err = YAMLText(items[i+1]); err != nil {
			err = fmt.Errorf("line %d: setting %s: %w", items[i].Line, name, err)
		}
	}
	if err != nil {
		return nil, cmdutil.Usage(fmt.Errorf("read settings file %s: %w", path, err),
			"The file must be YAML with one setting per line, for example 'client-addr: 127.0.0.1:2379'.")
	}
	return values, nil
}

// yamlItems returns the keys and the values of a YAML document, alternately.
func yamlItems(text string) ([]*yaml.Node, error) {
	decoder := yaml.NewDecoder(strings.NewReader(text))
	var document yaml.Node
	if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
		return nil, nil // empty file
	} else if err != nil {
		return nil, err
	}
	if err := decoder.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, errors.Join(errors.New("the file must contain only one YAML document"), err)
	}
	switch settings := document.Content[0]; {
	case settings.Kind == yaml.MappingNode:
		return settings.Content, nil
	case settings.Tag == "!!null": // only comments
		return nil, nil
	}
	return nil, errors.New("the file contains no settings")
}

// YAMLText returns the text of a value. The items of a list are separated by commas.
func YAMLText(value *yaml.Node) (string, error) {
	switch {
	case value.Kind == yaml.AliasNode:
		return YAMLText(value.Alias)
	case value.Kind == yaml.ScalarNode && value.Tag == "!!null":
		return "", nil
	case value.Kind == yaml.ScalarNode:
		return value.Value, nil
	case value.Kind != yaml.SequenceNode:
		return "", errors.New("the value must be text or a list")
	}
	items := make([]string, len(value.Content))
	for i, item := range value.Content {
		var err error
		if items[i], err = YAMLText(item); err != nil {
			return "", err
		}
	}
	return strings.Join(items, ","), nil
}
