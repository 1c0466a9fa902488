package machine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/kv"
)

// checkFlags is for a machine that is already set up. It returns an error if --cluster, --name or
// --data-dir differs from the saved setting.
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
			return usererr.Usage(fmt.Errorf("this machine is already set up, with another value of --%s, %s; nothing was changed", flag, value),
				fmt.Sprintf("Repeat the command without the flag, unless this machine is a copy of another one. "+
					"The value is the setting %s in %s. %s", flag, m.SettingsFile(), m.copyAdvice(state)))
		}
	}
	return nil
}

// copyAdvice returns instructions for the operator on how to turn a cloned machine into a new
// member.
func (m *machine) copyAdvice(state *setup.State) string {
	dataDir := m.DataDir(m.savedDataDir(state), state.Cluster, m.savedSettings(state)["name"])
	return fmt.Sprintf("To make a copy a new member, stop its member, delete %s, %s, %s, %s and %s, "+
		"and run 'concord join' with a new token and another name.",
		dataDir, m.SettingsFile(), m.StateFile(), m.KeysDir(), m.ProfileFile(state.Cluster))
}

// checkNoCopy returns an error if this machine is a clone of a member's machine. Pass the error
// with which the cluster refused the join request.
func (m *machine) checkNoCopy(state *setup.State, refusal error) error {
	name := m.savedSettings(state)["name"]
	if !errors.Is(refusal, kv.ErrMemberExists) || backup.InUse(m.DataDir(m.savedDataDir(state), state.Cluster, name)) {
		return nil
	}
	// The cluster already has this member, but it is not running here. So it must be running on
	// another machine.
	return usererr.WithHint(
		kv.Errorf(kv.Exists, "the member %s runs on another machine, so this machine is a copy; nothing was changed", name),
		m.copyAdvice(state))
}

// savedSettings returns the settings in the member's settings file. If the setup of the machine is
// incomplete, it returns the settings that [setup.Layout.Finish] will write.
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

// checkStopped returns an error if another process already runs this member in the foreground. It
// accepts a running systemd service, because the command restarts the service.
func (m *machine) checkStopped(state *setup.State) error {
	if dir := m.savedDataDir(state); m.Service || dir == "" || !backup.InUse(m.Resolve(dir)) {
		return nil
	}
	return kv.WithNextStep(kv.Errorf(kv.Exists, "the member in %s already runs; nothing was changed", m.Dir),
		"'"+m.command("cluster status")+"' shows its state; to restart it or to change its addresses, stop it and repeat the command")
}

// checkRestored returns an error if this machine has already restored the backup, but has since
// lost the data. Restoring the backup again would create a second cluster.
func (m *machine) checkRestored(state *setup.State) error {
	if m.CheckNoData(m.savedDataDir(state)) != nil {
		return nil
	}
	return kv.WithNextStep(kv.Errorf(kv.Exists, "%s was already restored on this machine, and the data directory is empty now", state.Backup),
		"if other members run, repeat the command without --restore to join them; to restore again, delete "+m.StateFile())
}

// savedDataDir returns the data directory setting of the existing member. It ignores --data-dir,
// because that flag cannot move an existing member.
func (m *machine) savedDataDir(state *setup.State) string {
	if state.Phase() == setup.Complete && !m.flags.Changed("data-dir") {
		return m.settings.DataDir // can come from a variable
	}
	return m.savedSettings(state)["data-dir"]
}

func samePath(path, absolute string) bool {
	path, _ = filepath.Abs(path) // after an error, path is empty and matches nothing
	a, _ := os.Stat(path)        // SameFile accepts nil
	b, _ := os.Stat(absolute)
	return path == filepath.Clean(absolute) || os.SameFile(a, b)
}
