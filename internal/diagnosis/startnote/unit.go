package startnote

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

const serviceName = "concord.service"

// unit contains the properties of a systemd unit; see org.freedesktop.systemd1(5).
type unit map[string]string

// showUnits returns at least one unit, which is empty if systemd does not answer.
func showUnits(ctx context.Context, names ...string) (units []unit) {
	const properties = "--property=Id,LoadState,ActiveState,SubState,UnitFileState,FreezerState,Result,NRestarts,StatusText," +
		"ExecMainStatus,Job,MainPID,DropInPaths,Requires,Requisite,BindsTo,After"
	for block := range strings.SplitSeq(outputOf(ctx, "systemctl", append([]string{"show", properties, "--"}, names...)...), "\n\n") {
		u := unit{}
		for line := range strings.Lines(block) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
			u[name] = value
		}
		units = append(units, u)
	}
	return units
}

// String returns the state of u, and the properties that differ from those of a healthy unit.
func (u unit) String() string {
	text := fmt.Sprintf("%s is %s (%s)", u["Id"], u["ActiveState"], u["SubState"])
	for _, name := range []string{"LoadState", "UnitFileState", "FreezerState", "Result", "ExecMainStatus", "NRestarts"} {
		if !slices.Contains([]string{"", "loaded", "enabled", "static", "running", "success", "0"}, u[name]) {
			text += ", " + name + "=" + u[name]
		}
	}
	return text
}

func (u unit) isWaiting() bool { return u["SubState"] == "start" && u["StatusText"] != "" }

// blockers describes the units that keep u from starting.
func (u unit) blockers(ctx context.Context) (states []string) {
	names := strings.NewReplacer(`"`, "", `\\`, `\`) // systemctl quotes a name with an escape
	required := strings.Fields(names.Replace(u["Requires"] + " " + u["Requisite"] + " " + u["BindsTo"]))
	all := slices.Concat(required, strings.Fields(names.Replace(u["After"])))
	slices.Sort(all)
	for _, other := range showUnits(ctx, slices.Compact(all)...) {
		isAwaited := u["Job"] != "" && other["Job"] != ""
		isMissing := slices.Contains(required, other["Id"]) && other["ActiveState"] != "active"
		if isAwaited || isMissing {
			states = append(states, other.String())
		}
	}
	return states
}

// explain returns the state of the service, and the step that makes it run.
func (u unit) explain(ctx context.Context) (state, next string, commands []string) {
	const unlessFenced = "unless it was stopped on purpose, as for a removal, recovery or restore, "
	start := []string{"sudo systemctl restart concord"}
	if u["UnitFileState"] == "disabled" { // it must also start at boot
		start = []string{"sudo systemctl enable --now concord"}
	} else if u["ActiveState"] == "failed" { // it may have reached its start limit
		start = slices.Insert(start, 0, "sudo systemctl reset-failed concord")
	}
	status, _ := os.ReadFile("/proc/" + u["MainPID"] + "/status") // missing without a process
	switch blockers := u.blockers(ctx); {
	case u["ExecMainStatus"] == "4": // after this code, a start needs a decision
		return u.String(), "", nil
	case u["LoadState"] == "masked":
		return u.String(), unlessFenced + "start it", slices.Insert(start, 0, "sudo systemctl unmask concord")
	case u["FreezerState"] == "frozen":
		return u.String(), "let it continue", []string{"sudo systemctl thaw concord"}
	case strings.Contains(string(status), "\nState:\tT"):
		return u.String() + ", but a signal has paused its process", "let it continue", []string{"sudo systemctl kill --signal=CONT concord"}
	case u["ActiveState"] == "active", u.isWaiting():
		return u.String(), "", nil
	case len(blockers) > 0:
		return u.String() + ", and needs other units: " + strings.Join(blockers, "; "), unlessFenced + "repair these units, and start it", start
	}
	return u.String(), unlessFenced + "start it", start
}

var (
	directive = regexp.MustCompile(`(?m)^[ \t]*([A-Z][A-Za-z]{2,30})[ \t]*=(.*\\\n)*.*`)
	// hasPublicValue excludes commands, variables and credentials, which can contain secrets.
	hasPublicValue = anyOf(`^(ConditionPath|AssertPath|Limit|Memory|CPU|IO|IP|Tasks|Private|Protect|Restrict|Restart|SystemCall)`,
		`^(Type|User|Group|After|Wants|Requires|BindsTo|PartOf|Conflicts)$`, `(Sec|Paths?|Directory|File|Signal)$`)
)

// overrides describes the drop-in files that no package has installed.
func (u unit) overrides() (files []string) {
	for path := range strings.FieldsSeq(u["DropInPaths"]) {
		content, _ := os.ReadFile(path) // only root chooses these files
		var settings []string
		for _, match := range directive.FindAllStringSubmatch(string(content), -1) {
			setting := match[1]
			if hasPublicValue.MatchString(setting) {
				setting = strings.TrimSpace(match[0])
			}
			settings = append(settings, setting)
		}
		if len(settings) > 0 && !strings.Contains(path, "/lib/systemd/") {
			files = append(files, fmt.Sprintf("%s sets %.300s", path, strings.Join(settings, ", ")))
		}
	}
	return files
}
