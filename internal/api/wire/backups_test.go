package wire

import (
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestBackupsOfAllMembers(t *testing.T) {
	now := time.Now()
	stats := func(verified, uploaded time.Duration) kv.BackupStats {
		return kv.BackupStats{Destination: "d", Interval: time.Hour, Verified: now.Add(-verified), Uploaded: now.Add(-uploaded)}
	}
	for _, c := range []struct {
		name             string
		leader, follower kv.BackupStats
		verified         time.Duration
		problem          string
	}{
		{"idle cluster", stats(time.Hour, 5*time.Minute), stats(9*time.Hour, 9*time.Hour), time.Hour, ""},
		{"first start", kv.BackupStats{Destination: "d"}, kv.BackupStats{Destination: "d"}, -time.Millisecond, ""},
		{"new leader in an outage", kv.BackupStats{Destination: "d", Failure: "cause"}, stats(time.Hour, 0), -time.Millisecond, "cause"},
		{"emptied destination", kv.BackupStats{Destination: "d"}, stats(time.Hour, 0), -time.Millisecond, ""},
		{"other destination", stats(time.Hour, 0), kv.BackupStats{Destination: "e", Verified: now, Uploaded: now}, time.Hour, "in e as the leader"},
		{"follower without the setting", stats(time.Hour, 0), kv.BackupStats{}, time.Hour, "would create no backups"},
		{"leader without the setting", kv.BackupStats{}, stats(time.Hour, 0), time.Hour, "n1 creates no backups"},
		{"old upload", stats(time.Hour, 11*time.Minute), kv.BackupStats{}, time.Hour, "last upload"},
		{"old backup", stats(3*time.Hour, 0), kv.BackupStats{}, 3 * time.Hour, "last verified backup"},
	} {
		o := kv.Overview{Leader: 1, Members: []kv.MemberOverview{
			{Member: kv.Member{ID: 1, Name: "n1"}, Report: &kv.MemberReport{UpTime: time.Hour, Figures: kv.Stats{Backups: c.leader}}},
			{Member: kv.Member{ID: 2}, Report: &kv.MemberReport{UpTime: time.Hour, Figures: kv.Stats{Backups: c.follower}}},
			{Member: kv.Member{ID: 3}},
		}}
		got := fromBackups(&o, now)
		if got.VerifiedAgeMillis != c.verified.Milliseconds() || !strings.Contains(got.Problem, c.problem) || c.problem == "" && got.Problem != "" {
			t.Errorf("%s: got %+v, want the age %v and the problem %q", c.name, got, c.verified, c.problem)
		}
	}
	if got := fromBackups(&kv.Overview{Members: []kv.MemberOverview{{Report: &kv.MemberReport{}}}}, now); got != nil {
		t.Errorf("without scheduled backups: got %+v, want nil", got)
	}
}

func TestStartingMemberIsNoBackupProblem(t *testing.T) {
	stored := kv.StoredBackupSchedule{Version: 1, BackupSchedule: kv.BackupSchedule{Destination: "d"}}
	for report, isProblem := range map[*kv.MemberReport]bool{
		{UpTime: time.Second, Backups: kv.BackupReport{Stored: stored}}: false,
		{UpTime: time.Second}: false,
		{UpTime: time.Hour, Backups: kv.BackupReport{Own: &kv.BackupSchedule{Destination: "d"}}}: false,
		{UpTime: time.Second, Backups: kv.BackupReport{Own: &kv.BackupSchedule{}}}:               true,
	} {
		for _, leader := range []kv.MemberID{1, 2} {
			o := kv.Overview{Leader: leader, Members: []kv.MemberOverview{
				{Member: kv.Member{ID: 1}, Report: &kv.MemberReport{
					Figures: kv.Stats{Backups: kv.BackupStats{Destination: "d"}}, Backups: kv.BackupReport{Own: &stored.BackupSchedule},
				}},
				{Member: kv.Member{ID: 2}, Report: report},
			}}
			if got := fromBackups(&o, time.Now()).Problem; (got != "") != isProblem {
				t.Errorf("leader %d, up for %v: got %q, want a problem: %v", leader, report.UpTime, got, isProblem)
			}
		}
	}
}
