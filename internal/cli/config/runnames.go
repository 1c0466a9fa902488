package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
)

// nameOf returns the name of the environment variable or file for an entry.
func (r *runner) nameOf(e configfile.Entry) string {
	name := e.Key
	if r.separator != "" {
		name = strings.ReplaceAll(name, "/", r.separator)
	}
	if r.keepNames || r.files != "" {
		return name
	}
	return variableName(name)
}

// systemVariables determine how most programs find their commands, libraries and files.
var systemVariables = strings.Fields("PATH HOME SHELL PWD TMPDIR LANG TERM LD_LIBRARY_PATH LD_PRELOAD")

// noteNames reports, once per key, the variables whose derived names the user may not expect.
func (r *runner) noteNames(entries []configfile.Entry) {
	var renamed []string
	for _, e := range entries {
		name := r.nameOf(e)
		switch {
		case name == e.Key || r.noted[e.Key]:
		case slices.Contains(systemVariables, name):
			r.noted[e.Key] = true
			fmt.Fprintf(r.std.Err, "warning: the key %s replaces the system's variable %s; rename the key, or specify a shorter --prefix\n",
				output.Printable([]byte(e.Source)), name)
		case looksLikeVariable(e.Key):
			r.noted[e.Key] = true
			renamed = append(renamed, e.Key)
		}
	}
	if len(renamed) > 0 {
		fmt.Fprintf(r.std.Err, "note: the program receives these names in upper case, unless you set --keep-names: %s\n", someOf(renamed))
	}
}

// looksLikeVariable is true for names such as TF_VAR_region and http_proxy, but not for the usual
// names of settings, such as log_level and logLevel.
func looksLikeVariable(key string) bool {
	if !configfile.VariableName.MatchString(key) || !strings.Contains(key, "_") {
		return false
	}
	return key != strings.ToLower(key) || slices.Contains([]string{"http_proxy", "https_proxy", "all_proxy", "no_proxy"}, key)
}
