package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

// Setting is one change to the settings file. If its field Values is empty, the setting is removed
// from the file.
type Setting struct {
	Name   string   `json:"name"`
	Values []string `json:"values"`
}

// Settings is a list of changes to the settings file. Settings that the file does not contain yet
// are appended in the order of this list.
type Settings []Setting

// Set returns the list with another change.
func (s Settings) Set(name string, values ...string) Settings {
	return append(s, Setting{name, values})
}

const newSettingsFile = `# Settings of the member. 'concord serve --help' describes all settings. Paths are relative to this directory.
# After a change, stop the member and repeat the command that has started it.
`

// WriteSettings changes the settings file, or creates it.
func (l Layout) WriteSettings(changes Settings) error {
	text, err := l.editedSettings(changes)
	if err != nil {
		return err
	}
	_, statErr := os.Stat(l.SettingsFile())
	if err := atomicfile.Replace(l.SettingsFile(), []byte(text)); err != nil || statErr == nil {
		return err
	}
	return os.Chmod(l.SettingsFile(), 0o644) // the service must read it
}

func (l Layout) editedSettings(changes Settings) (string, error) {
	data, err := os.ReadFile(l.SettingsFile())
	if errors.Is(err, fs.ErrNotExist) {
		data = []byte(newSettingsFile)
	} else if err != nil {
		return "", err
	}
	text, err := editSettings(textfile.Decode(data), changes)
	if err != nil {
		return "", kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "cannot edit %s: %w", l.SettingsFile(), err),
			"write one setting per line, as in 'log-level: info', without anchors, and repeat the command")
	}
	return text, nil
}

// editSettings applies changes to the text of a settings file. All other lines remain as they are.
func editSettings(text string, changes Settings) (string, error) {
	text = strings.ReplaceAll(text, "\r\n", "\n")
	starts, err := settingLines(text)
	if err != nil {
		return "", err
	}
	var out strings.Builder
	changes, skip := slices.Clone(changes), false
	for i, line := range strings.Split(strings.TrimSuffix(text, "\n"), "\n") {
		if name, ok := starts[i+1]; ok {
			at := slices.IndexFunc(changes, func(s Setting) bool { return s.Name == name })
			skip = at >= 0
			if skip {
				out.WriteString(changes[at].line())
				changes = slices.Delete(changes, at, at+1)
			}
		}
		if content := strings.TrimSpace(line); !skip || content == "" || content[0] == '#' {
			out.WriteString(line + "\n")
		}
	}
	separator := "\n"
	for _, s := range changes {
		if len(s.Values) > 0 {
			out.WriteString(separator + s.line())
			separator = ""
		}
	}
	return out.String(), nil
}

// settingLines returns a map from line numbers to the names of the settings that start in those
// lines. It returns an error if the text cannot be edited line by line, because replacing or
// appending a line could change other settings.
func settingLines(text string) (map[int]string, error) {
	const probe = "appended setting"
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text+"\n"+probe+": 1\n"), &doc); err != nil {
		return nil, err
	}
	if strings.ContainsAny(text, "\r\u0085\u2028\u2029") { // YAML counts them as line ends
		return nil, errors.New("the file contains unusual line ends")
	}
	if len(doc.Content) != 1 || doc.Content[0].Kind != yaml.MappingNode {
		return nil, errors.New("the file is not a list of settings")
	}
	starts, last, entries := map[int]string{}, "", doc.Content[0].Content
	for i := 0; i+1 < len(entries); i += 2 {
		if entries[i+1].Anchor != "" || entries[i].Column != 1 {
			return nil, fmt.Errorf("line %d has an anchor or is indented", entries[i].Line)
		}
		last = entries[i].Value
		starts[entries[i].Line] = last
	}
	if last != probe {
		return nil, errors.New("the file ends with a document marker")
	}
	return starts, nil
}

// line returns the setting as a line of YAML, or "" if it is removed.
func (s *Setting) line() string {
	if len(s.Values) == 0 {
		return ""
	}
	items := make([]string, len(s.Values))
	for i, v := range s.Values {
		plain := v != "" && !strings.EqualFold(v, "null") && !strings.ContainsAny(v[:1], ":-") && !strings.HasSuffix(v, ":") &&
			strings.Trim(v, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._:-") == ""
		items[i] = v
		if !plain {
			items[i] = fmt.Sprintf("%q", v) // the escapes of Go are also those of YAML
		}
	}
	if len(items) == 1 {
		return s.Name + ": " + items[0] + "\n"
	}
	return s.Name + ": [" + strings.Join(items, ", ") + "]\n"
}
