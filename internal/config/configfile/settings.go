package configfile

import (
	"errors"
	"fmt"
	"os"
	"strings"
)

// maxSettingsBytes is the maximum size of a settings file.
const maxSettingsBytes = 1 << 20

// Setting is a name with its value in the settings file of a member.
type Setting struct {
	Name  string
	value *node
}

// ReadSettings reads a YAML file that contains a map, with the same syntax and limits as [Parse].
// If the file cannot be read, the error is an [io/fs.PathError].
func ReadSettings(path string) ([]Setting, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := ReadAll(f, maxSettingsBytes)
	if err != nil {
		return nil, err
	}
	text, err := DecodeText(data)
	if err != nil {
		return nil, err
	}
	trees, err := parseTrees(YAML, text)
	if twice := (*duplicateError)(nil); errors.As(err, &twice) {
		return nil, fmt.Errorf("line %d: setting %s is set twice", twice.line, twice.name)
	}
	if err != nil || len(trees) == 0 {
		return nil, err
	}
	if len(trees) > 1 {
		return nil, secondDocumentError(trees[1].line)
	}
	settings, ok := Setting{value: trees[0].root}.Section()
	if !ok {
		return nil, errors.New("the file contains no settings")
	}
	return settings, nil
}

// Line returns the line number at which the setting's value appears in the file.
func (s Setting) Line() int { return s.value.line }

// IsNull reports whether the value is missing.
func (s Setting) IsNull() bool { return s.value.null }

// Section returns the nested settings if the value of s is a map. A missing value counts as an
// empty map. For other values, ok is false.
func (s Setting) Section() (settings []Setting, ok bool) {
	for i, name := range s.value.names {
		settings = append(settings, Setting{Name: name, value: s.value.children[i]})
	}
	return settings, s.value.kind == mapNode || s.value.null
}

// Text returns the value as written, for example "0123". The items of a list are separated by
// commas.
func (s Setting) Text() (string, error) {
	var b strings.Builder
	err := s.value.writeItems(&b)
	return b.String(), err
}

func (n *node) writeItems(b *strings.Builder) error {
	if n.kind == mapNode {
		return errors.New("the value must be text or a list")
	}
	b.WriteString(n.text)
	for i, item := range n.children {
		if i > 0 {
			b.WriteByte(',')
		}
		if err := item.writeItems(b); err != nil {
			return err
		}
	}
	return nil
}
