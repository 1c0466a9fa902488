package machine

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/kv"
)

// checkFlags returns an error if a repeated command would change the identity of the member.
func (m *machine) checkFlags(state *setup.State) error {
	saved := m.savedSettings(state)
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
	return nil
}

// savedSettings returns the content that the settings file has after [setup.Layout.Finish].
func (m *machine) savedSettings(state *setup.State) map[string]string {
	if state.Phase() == setup.Complete {
		return m.settings.File
	}
	saved := map[string]string{}
	for _, s := range state.Pending.Settings {
		saved[s.Name] = strings.Join(s.Values, ",")
	}
	return saved
}

// checkStopped returns an error if another process runs the member of a directory. A service is restarted instead.
func (m *machine) checkStopped(state *setup.State) error {
	if dir := m.savedDataDir(state); m.Service || dir == "" || !backup.InUse(m.Resolve(dir)) {
		return nil
	}
	return kv.WithNextStep(kv.Errorf(kv.Exists, "the member in %s already runs; nothing was changed", m.Dir),
		"'"+m.command("cluster status")+"' shows its state; to restart it or to change its addresses, stop it and repeat the command")
}

// checkRestored prevents a second restore by a repeated command, which would create a second cluster.
func (m *machine) checkRestored(state *setup.State) error {
	if m.CheckNoData(m.savedDataDir(state)) != nil {
		return nil
	}
	return kv.WithNextStep(kv.Errorf(kv.Exists, "%s was already restored on this machine, and the data directory is empty now", state.Backup),
		"if other members run, repeat the command without --restore to join them; to restore again, delete "+m.StateFile())
}

// savedDataDir returns the setting data-dir of the existing member, which the flag does not change.
func (m *machine) savedDataDir(state *setup.State) string {
	if state.Phase() == setup.Complete && !m.flags.Changed("data-dir") {
		return m.settings.DataDir // can come from a variable
	}
	return m.savedSettings(state)["data-dir"]
}

func samePath(path, absolute string) bool {
	path, _ = filepath.Abs(path) // after an error, the paths differ
	a, _ := os.Stat(path)        // SameFile accepts nil
	b, _ := os.Stat(absolute)
	return path == filepath.Clean(absolute) || os.SameFile(a, b)
}
