package machine

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/settings"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/kv"
)

// checkRepetition makes the checks of a command on a machine that has a state. It runs before the first write.
func (m *machine) checkRepetition(state *setup.State) error {
	saved, err := m.savedSettings(state)
	if err != nil {
		return err
	}
	for _, flag := range []string{"cluster", "name", "data-dir"} {
		if !m.flags.Changed(flag) {
			continue
		}
		value, same := saved[flag], m.flagText(flag) == saved[flag]
		if flag == "data-dir" {
			value = m.DataDir(value, state.Cluster, saved["name"])
			same = samePath(m.flagText(flag), value)
		}
		if !same {
			return clierr.Usage(fmt.Errorf("this machine is already set up, with another value of --%s, %s; nothing was changed", flag, value),
				fmt.Sprintf("Repeat the command without the flag. The value is the setting %s in %s.", flag, m.SettingsFile()))
		}
	}
	if err := m.checkAddressFlags(); err != nil {
		return err
	}
	return m.checkStopped(state)
}

// savedSettings returns the content that the settings file has after [setup.Layout.Finish].
func (m *machine) savedSettings(state *setup.State) (map[string]string, error) {
	if state.Pending == nil {
		return settings.ReadFile(m.SettingsFile())
	}
	saved := map[string]string{}
	for _, s := range state.Pending.Settings {
		saved[s.Name] = strings.Join(s.Values, ",")
	}
	return saved, nil
}

// checkStopped returns an error if another process runs the member of a directory. A service is restarted instead.
func (m *machine) checkStopped(state *setup.State) error {
	if m.Service {
		return nil
	}
	s, err := m.settings(state.Pending != nil)
	if state.Pending != nil {
		s.DataDir = state.Pending.DataDir
	}
	if err != nil || s.DataDir == "" || !backup.InUse(m.Resolve(s.DataDir)) {
		return nil // later steps report invalid settings
	}
	return kv.WithNextStep(kv.Errorf(kv.Exists, "the member in %s already runs; nothing was changed", m.Dir),
		"'"+m.command("cluster status")+"' shows its state; to restart it or to change its addresses, stop it and repeat the command")
}

func samePath(path, absolute string) bool {
	path, _ = filepath.Abs(path) // after an error, the paths differ
	a, _ := os.Stat(path)        // SameFile accepts nil
	b, _ := os.Stat(absolute)
	return path == filepath.Clean(absolute) || os.SameFile(a, b)
}
