package wire

import (
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestNotesAboutSettings(t *testing.T) {
	schedule := kv.DefaultBackupSchedule()
	schedule.Destination, schedule.Recipients = "/b", []string{"age1a", "age1b"}
	reordered, weaker := schedule, schedule
	reordered.Recipients = []string{"age1b", "age1a"}
	weaker.Recipients, weaker.KeepAll = nil, schedule.KeepAll-time.Minute
	member := func(name, timeout string, own *kv.BackupSchedule) kv.MemberOverview {
		r := &kv.MemberReport{Settings: map[string]string{"election-timeout": timeout}, Backups: kv.BackupReport{Own: own}}
		return kv.MemberOverview{Member: kv.Member{Name: name}, Report: r}
	}
	o := &kv.Overview{Members: []kv.MemberOverview{
		member("n1", "1s", &schedule), member("n2", "2s", &reordered), member("n3", "1s", &weaker),
		{Member: kv.Member{Name: "older"}, Report: &kv.MemberReport{}}, {Member: kv.Member{Name: "silent"}},
	}}
	check := func(got []string, want ...string) {
		t.Helper()
		if !slices.Equal(got, want) {
			t.Errorf("got the notes %q, want %q", got, want)
		}
	}
	differenceNotes := func(o *kv.Overview) []string { return FromOverview(o).Health.Notes }
	const timeout = "the setting election-timeout differs: 1s on n1 and n3, 2s on n2; give all members the same value"
	check(differenceNotes(o),
		"the setting backup-keep-all differs: 3d on n1 and n2, 71h59m0s on n3; give all members the same value",
		"the setting backup-recipient differs: age1a,age1b on n1 and n2, not set on n3; give all members the same value", timeout)
	check(ignoredSettings(o))

	o.Members[0].Report.Backups.Stored = kv.StoredBackupSchedule{BackupSchedule: schedule, Version: 1}
	check(differenceNotes(o), timeout)
	check(ignoredSettings(o),
		"the stored backup schedule overrides backup-keep-all, backup-recipient of n3; remove its backup settings, except those for S3")
}
