package wire

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// settingValue is one value of a setting, and the members that have it.
type settingValue struct {
	value   string
	members []string
}

// differences describes each setting that must be equal on all members, but is not.
func differences(o *kv.Overview) (all []kv.Finding) {
	values, stored := map[string][]settingValue{}, storedSchedule(o).Destination != ""
	for i := range o.Members {
		m := &o.Members[i]
		for name, value := range equalSettings(m.Report, stored) { // each name has its own list
			at := slices.IndexFunc(values[name], func(v settingValue) bool { return v.value == value })
			if at < 0 {
				at, values[name] = len(values[name]), append(values[name], settingValue{value: value})
			}
			values[name][at].members = append(values[name][at].members, m.Label())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		var parts []string
		for _, v := range values[name] {
			parts = append(parts, fmt.Sprintf("%s on %s", shortValue(v.value), strings.Join(v.members, " and ")))
		}
		if len(parts) > 1 {
			problem := fmt.Sprintf("the setting %s differs: %s", name, strings.Join(parts, ", "))
			all = append(all, kv.NewFinding(kinds.Settings, name, problem, "give all members the same value"))
		}
	}
	return all
}

// equalSettings returns the settings in r that must be equal on all members. r can be nil.
func equalSettings(r *kv.MemberReport, stored bool) map[string]string {
	all := map[string]string{}
	if r == nil {
		return all
	}
	maps.Copy(all, r.Settings)
	// A member's own backup settings have no effect if the cluster stores a backup schedule.
	if r.Backups.Own != nil && !stored {
		maps.Copy(all, r.Backups.Own.Settings())
	}
	return all
}

// shortValue formats the value of a setting for a message. It shortens each long element of a
// comma-separated list, such as a public key.
func shortValue(value string) string {
	const limit = 80
	if value == "" {
		return "not set"
	}
	elements := strings.Split(value, ",")
	for i, e := range elements {
		if len(e) > limit {
			elements[i] = strings.ToValidUTF8(e[:limit], "") + "…"
		}
	}
	return strings.Join(elements, ",")
}
