package wire

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// The endpoints for the backup schedule that a cluster stores.
var (
	GetBackupSchedule = Endpoint[None, BackupSchedule]{
		Method: http.MethodGet, Path: "/v1/cluster/backups", Right: kv.AnyUser,
		Summary: "Get the stored backup schedule, and the test of its destination by each member.",
	}
	ChangeBackupSchedule = Endpoint[BackupScheduleChange, BackupSchedule]{
		Method: http.MethodPut, Path: "/v1/cluster/backups", Right: kv.ScheduleBackups,
		Summary: "Store or change the backup schedule. Missing fields keep their value.",
		Description: `The first schedule starts with the settings of the members, or with the defaults.
The member that receives the request tests the destination, and changes nothing if the
test fails. The other members test it afterwards.`,
		Example: `{"destination": "s3://backups/prod", "recipients": ["age1..."]}`,
	}
	RemoveBackupSchedule = Endpoint[None, BackupSchedule]{
		Method: http.MethodDelete, Path: "/v1/cluster/backups", Right: kv.ScheduleBackups,
		Summary: "Remove the stored backup schedule. The backups remain, and the settings of the members apply again.",
	}
)

// BackupSchedule contains the settings for scheduled backups that the cluster stores for all its
// members.
type BackupSchedule struct {
	Destination    string         `json:"destination" doc:"A directory or an S3 URL; empty if the cluster stores no schedule."`
	Recipients     []string       `json:"recipients" doc:"The public keys for which backups are encrypted."`
	IntervalMillis int64          `json:"interval_ms" doc:"The time between two full backups."`
	KeepAllMillis  int64          `json:"keep_all_ms" doc:"The time for which every moment can be restored."`
	KeepDaily      int            `json:"keep_daily" doc:"The number of days whose last full backup is kept."`
	KeepWeekly     int            `json:"keep_weekly"`
	KeepMonthly    int            `json:"keep_monthly"`
	KeepForever    bool           `json:"keep_forever" doc:"Whether no backup is ever deleted."`
	Paused         bool           `json:"paused" doc:"Whether the schedule waits for a confirmation after a restore or a recovery."`
	Members        []BackupMember `json:"members"`
	Warnings       []string       `json:"warnings,omitempty" doc:"One text for each branch of backups with changes that the cluster lacks."`
}

// The values of [BackupMember.Test].
const (
	TestPassed  = "passed"
	TestFailed  = "failed"
	TestPending = "pending"
	TestUnknown = "unknown"
)

// BackupMember describes whether a member can use the backup destination, which is the place where
// backups are stored.
type BackupMember struct {
	Name           string `json:"name"`
	Test           string `json:"test" schema:"enum: [passed, failed, pending, unknown]" doc:"unknown: the member does not respond."`
	Error          string `json:"error,omitempty" doc:"The reason why the test has failed."`
	OwnDestination string `json:"own_destination,omitempty" doc:"The setting backup-to of the member."`
}

// BackupScheduleChange is the JSON form of a request to change some settings of the backup
// schedule.
type BackupScheduleChange struct {
	Destination    *string   `json:"destination,omitempty" doc:"An absolute path on the members, or s3://BUCKET/PREFIX. It implies confirm."`
	Recipients     *[]string `json:"recipients,omitempty" doc:"Public keys of age. An empty list turns the encryption off."`
	IntervalMillis *int64    `json:"interval_ms,omitempty"`
	KeepAllMillis  *int64    `json:"keep_all_ms,omitempty"`
	KeepDaily      *int      `json:"keep_daily,omitempty"`
	KeepWeekly     *int      `json:"keep_weekly,omitempty"`
	KeepMonthly    *int      `json:"keep_monthly,omitempty"`
	KeepForever    *bool     `json:"keep_forever,omitempty"`
	Confirm        bool      `json:"confirm,omitempty" doc:"Resume a paused schedule, and accept a directory that was replaced or emptied."`
}

// FromBackupChange returns the JSON form of a request to change the backup schedule.
func FromBackupChange(c *kv.BackupScheduleChange) BackupScheduleChange {
	out := BackupScheduleChange{
		Destination: c.Destination, KeepDaily: c.KeepDaily, KeepWeekly: c.KeepWeekly, KeepMonthly: c.KeepMonthly,
		KeepForever: c.KeepForever, Confirm: c.Confirm,
	}
	if c.Recipients != nil {
		// Never send JSON null for an empty list, because null would leave the recipients
		// unchanged.
		out.Recipients = new(append([]string{}, *c.Recipients...))
	}
	if c.Interval != nil {
		out.IntervalMillis = new(c.Interval.Milliseconds())
	}
	if c.KeepAll != nil {
		out.KeepAllMillis = new(c.KeepAll.Milliseconds())
	}
	return out
}

// ToBackupChange is the inverse of [FromBackupChange]. Check the durations with [CheckMillis]
// first.
func ToBackupChange(c *BackupScheduleChange) kv.BackupScheduleChange {
	out := kv.BackupScheduleChange{
		Destination: c.Destination, Recipients: c.Recipients, KeepDaily: c.KeepDaily, KeepWeekly: c.KeepWeekly,
		KeepMonthly: c.KeepMonthly, KeepForever: c.KeepForever, Confirm: c.Confirm,
	}
	if c.IntervalMillis != nil {
		out.Interval = new(duration(*c.IntervalMillis))
	}
	if c.KeepAllMillis != nil {
		out.KeepAll = new(duration(*c.KeepAllMillis))
	}
	return out
}

// FromBackupSchedule returns the JSON form of a backup schedule. For each member in o, it includes
// the result of the member's test of the backup destination.
func FromBackupSchedule(s *kv.StoredBackupSchedule, o *kv.Overview) BackupSchedule {
	var warnings []string
	for _, f := range newerBackups(o) {
		warnings = append(warnings, f.String())
	}
	return BackupSchedule{
		Destination: s.Destination, Recipients: append([]string{}, s.Recipients...), IntervalMillis: s.Interval.Milliseconds(),
		KeepAllMillis: s.KeepAll.Milliseconds(), KeepDaily: s.KeepDaily, KeepWeekly: s.KeepWeekly, KeepMonthly: s.KeepMonthly,
		KeepForever: s.KeepForever, Paused: s.Paused, Members: backupMembers(s, o), Warnings: warnings,
	}
}

func backupMembers(s *kv.StoredBackupSchedule, o *kv.Overview) []BackupMember {
	all := []BackupMember{}
	for i := range o.Members {
		m := &o.Members[i]
		out, test := BackupMember{Name: m.Label(), Test: TestPending}, testOf(m, s.Version)
		switch {
		case m.Report == nil:
			out.Test = TestUnknown
		case m.Report.Backups.Own == nil && s.Destination != "":
			out.Test, out.Error = TestFailed, "its program creates no scheduled backups"
		case test != nil:
			out.Test, out.Error = TestFailed, test.Failure
			if out.Error == "" {
				out.Error = otherStorage(m, s.Version, o)
			}
			if out.Error == "" {
				out.Test = TestPassed
			}
		}
		if m.Report != nil && m.Report.Backups.Own != nil {
			out.OwnDestination = m.Report.Backups.Own.Destination
		}
		all = append(all, out)
	}
	return all
}

// testOf returns the result of member m's test of the backup destination. It returns nil if m has
// reported no result for this version of the backup schedule.
func testOf(m *kv.MemberOverview, version uint64) *kv.BackupTest {
	if m.Report == nil || m.Report.Backups.Test == nil || m.Report.Backups.Test.Version != version {
		return nil
	}
	return m.Report.Backups.Test
}

// otherStorage returns a warning if the same backup path leads to different storage on member m and
// on the leader, as a local directory does.
//
// Call it only if [testOf] returns a test result for m.
func otherStorage(m *kv.MemberOverview, version uint64, o *kv.Overview) string {
	i := slices.IndexFunc(o.Members, func(l kv.MemberOverview) bool { return l.ID == o.Leader })
	if i < 0 {
		return ""
	}
	leader, destination := &o.Members[i], m.Report.Figures.Backups.Destination
	test := testOf(leader, version)
	if test == nil || len(test.Markers) == 0 || leader.Report.Figures.Backups.Destination != destination ||
		slices.ContainsFunc(m.Report.Backups.Test.Markers, func(name string) bool { return slices.Contains(test.Markers, name) }) {
		return ""
	}
	return fmt.Sprintf("%s is not shared with the leader %s; mount the same directory, or set the same S3 endpoint, on all members",
		destination, leader.Label())
}
