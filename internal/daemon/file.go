package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/input/usererr"
)

// readSettings reads a settings file, and returns a map from setting names to values. Each value is
// the original text from the file. For example, 0123 is returned as "0123", although YAML defines
// it as a number. With an error, it returns the settings that are still readable.
func readSettings(path string, names map[string]bool) (map[string]string, error) {
	values := map[string]string{}
	if path == "" {
		return values, nil
	}
	settings, err := configfile.ReadSettings(path)
	if errors.As(err, new(*fs.PathError)) {
		return nil, usererr.Usage(WithPublicCause(fmt.Errorf("read settings file: %w", err), "it cannot read its settings file"),
			"Check the path in --config or CONCORD_CONFIG, and the permissions of the file.")
	}
	var unknown error
	for _, s := range settings {
		if !names[s.Name] {
			unknown = cmp.Or(unknown, unknownSetting(fmt.Sprintf("unknown setting %q in %s", s.Name, path), s.Name, names))
			continue
		}
		if values[s.Name], err = s.Text(); err != nil {
			err = fmt.Errorf("line %d: setting %s: %w", s.Line(), s.Name, err)
			break
		}
	}
	if unknown != nil {
		return values, unknown
	}
	if err != nil {
		return readableSettings(path), usererr.Usage(fmt.Errorf("read settings file %s: %w", path, withInvalidFile(err, names)),
			"The file must be YAML with one setting per line, for example 'client-addr: 127.0.0.1:2379'.")
	}
	return values, nil
}

// readableSettings returns the lines of the form "name: value" in a file that is not valid YAML.
// The result is a guess, and serves only to report the failed start.
func readableSettings(path string) map[string]string {
	const maxBytes = 1 << 20
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > maxBytes {
		return nil
	}
	data, _ := os.ReadFile(path) // the caller has an error already
	values := map[string]string{}
	punctuation := strings.NewReplacer(`"`, "", "'", "", ", ", ",")
	for line := range strings.Lines(string(data)) {
		line, _, _ = strings.Cut(line, " #")
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ": "); ok {
			values[name] = cmp.Or(values[name], strings.Trim(punctuation.Replace(value), "[] "))
		}
	}
	return values
}
