package kv

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"
)

// BackupScheduler reads and changes the backup schedule that a cluster stores.
type BackupScheduler interface {
	// BackupSchedule returns the stored schedule. It is a linearizable read.
	BackupSchedule(ctx context.Context) (StoredBackupSchedule, error)
	// ChangeBackupSchedule stores a backup schedule. One member first tests the backup destination.
	// The caller needs the right [ScheduleBackups].
	ChangeBackupSchedule(ctx context.Context, c BackupScheduleChange) error
	// RemoveBackupSchedule removes the schedule, but no backups. It needs [ScheduleBackups].
	RemoveBackupSchedule(ctx context.Context) error
}

// BackupSchedule configures scheduled backups.
type BackupSchedule struct {
	// Destination is an absolute path or s3://BUCKET/PREFIX. It is empty if there are no scheduled
	// backups.
	Destination string
	// Recipients are the public keys for which backups are encrypted, in the format of the
	// encryption tool age.
	Recipients []string
	// Interval is the time between two full backups.
	Interval time.Duration
	// KeepAll is how far into the past the backups allow a restore to any point in time.
	KeepAll time.Duration
	// KeepDaily, KeepWeekly and KeepMonthly say which older backups are kept. For example,
	// KeepDaily = 7 keeps the last full backup of each day for 7 days. The other two do the same
	// for weeks and months.
	KeepDaily, KeepWeekly, KeepMonthly int
	// KeepForever is true if no backup is ever deleted.
	KeepForever bool
}

// Limits of a stored [BackupSchedule].
const (
	MinBackupInterval   = time.Second
	MaxBackupInterval   = 366 * 24 * time.Hour
	MaxBackupRecipients = 16
	// MaxBackupText is the maximum length in bytes of [BackupSchedule.Destination], and of each
	// element of [BackupSchedule.Recipients].
	MaxBackupText = 2048
	// MaxBackupsKept is the maximum of each of the fields KeepDaily, KeepWeekly and KeepMonthly of
	// a [BackupSchedule].
	MaxBackupsKept = 100_000
)

// DefaultBackupSchedule returns the defaults, without a destination.
func DefaultBackupSchedule() BackupSchedule {
	return BackupSchedule{Interval: 6 * time.Hour, KeepAll: 72 * time.Hour, KeepDaily: 7, KeepWeekly: 4, KeepMonthly: 12}
}

// Check returns an error with the code [InvalidArgument] if s exceeds a limit.
func (s *BackupSchedule) Check() error {
	tooLong := func(text string) bool { return len(text) > MaxBackupText }
	switch {
	case tooLong(s.Destination):
		return Errorf(InvalidArgument, "the destination is longer than %d bytes", MaxBackupText)
	case len(s.Recipients) > MaxBackupRecipients || slices.ContainsFunc(s.Recipients, tooLong):
		return Errorf(InvalidArgument, "a schedule can have at most %d recipients of %d bytes each", MaxBackupRecipients, MaxBackupText)
	case s.Interval < MinBackupInterval || s.Interval > MaxBackupInterval:
		return Errorf(InvalidArgument, "invalid interval %v: must be 1s to 366d", s.Interval)
	case s.KeepAll < 0 || s.KeepAll > MaxTTL:
		return Errorf(InvalidArgument, "invalid time to keep all backups %v: must be 0 to %s", s.KeepAll, FormatDuration(MaxTTL))
	case min(s.KeepDaily, s.KeepWeekly, s.KeepMonthly) < 0 || max(s.KeepDaily, s.KeepWeekly, s.KeepMonthly) > MaxBackupsKept:
		return Errorf(InvalidArgument, "the numbers of daily, weekly and monthly backups must be 0 to %d", MaxBackupsKept)
	}
	return nil
}

// Settings returns s in the form of [MemberReport.Settings]. It omits the settings that have no
// effect.
func (s *BackupSchedule) Settings() map[string]string {
	all := map[string]string{"backup-to": s.Destination}
	if s.Destination == "" {
		return all
	}
	all["backup-recipient"] = strings.Join(slices.Compact(slices.Sorted(slices.Values(s.Recipients))), ",")
	all["backup-interval"], all["backup-keep-forever"] = exactDuration(s.Interval), strconv.FormatBool(s.KeepForever)
	if !s.KeepForever {
		all["backup-keep-all"], all["backup-keep-daily"] = exactDuration(s.KeepAll), strconv.Itoa(s.KeepDaily)
		all["backup-keep-weekly"], all["backup-keep-monthly"] = strconv.Itoa(s.KeepWeekly), strconv.Itoa(s.KeepMonthly)
	}
	return all
}

// exactDuration is like [FormatDuration], but does not round.
func exactDuration(d time.Duration) string {
	if d%time.Hour == 0 || d < time.Hour && d%time.Second == 0 {
		return FormatDuration(d)
	}
	return d.String()
}

// StoredBackupSchedule is the backup schedule that is stored in the replicated state. It takes
// precedence over each member's local backup settings.
type StoredBackupSchedule struct {
	BackupSchedule
	// Version counts how often the schedule was changed or removed.
	Version uint64
	// Paused is true after the cluster was restored from a backup or recovered, until an operator
	// confirms the schedule. Meanwhile, the members do not use any backup destination.
	Paused bool
	// Marker names a file that must exist in the backup directory. Without this file, members do
	// not use the directory.
	//
	// The field has two other uses:
	//   - For an S3 destination, it can say that the provider is not AWS.
	//   - After the restore of an encrypted backup, it ends with ".encrypted".
	Marker string
}

// BackupScheduleChange is a change of a [BackupSchedule]. A nil field keeps the current value. If
// no schedule is stored yet, a nil field takes its value from the members' settings, or uses the
// default.
type BackupScheduleChange struct {
	// Destination also has the effect of Confirm.
	Destination *string
	// Recipients replaces all public keys for which backups are encrypted. An empty list turns the
	// encryption off.
	Recipients                         *[]string
	Interval, KeepAll                  *time.Duration
	KeepDaily, KeepWeekly, KeepMonthly *int
	KeepForever                        *bool
	// Confirm resumes a backup schedule that was paused by a restore or a recovery of the cluster.
	// It also makes the members accept a backup directory that was replaced or emptied.
	Confirm bool
}

// Apply copies the fields of c that are not nil to s.
func (c *BackupScheduleChange) Apply(s *BackupSchedule) {
	copyIfSet(&s.Destination, c.Destination)
	copyIfSet(&s.Recipients, c.Recipients)
	copyIfSet(&s.Interval, c.Interval)
	copyIfSet(&s.KeepAll, c.KeepAll)
	copyIfSet(&s.KeepDaily, c.KeepDaily)
	copyIfSet(&s.KeepWeekly, c.KeepWeekly)
	copyIfSet(&s.KeepMonthly, c.KeepMonthly)
	copyIfSet(&s.KeepForever, c.KeepForever)
}

func copyIfSet[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}

// BackupReport describes the configuration of scheduled backups on one member.
type BackupReport struct {
	// Stored is this member's copy of the replicated backup schedule. It can be outdated if the
	// member lags behind.
	Stored StoredBackupSchedule
	// Own is the backup schedule in the member's local settings. It is nil if the member does not
	// report these settings.
	Own *BackupSchedule
	// Test is the result of the last test whether the member can write to the backup destination.
	// It is nil if the member has not tested the destination of the current schedule.
	Test *BackupTest
}

// BackupTest is the result of writing, reading, listing and deleting a small object in a
// destination.
type BackupTest struct {
	// Version identifies the backup schedule whose destination was tested; see
	// [StoredBackupSchedule.Version].
	Version uint64
	// Failure is empty if the test has succeeded.
	Failure string
	// Markers contains the names of the marker files that the member has found at the backup
	// destination. Such a file identifies a storage location, so two members use the same storage
	// if they have a name in common.
	Markers []string
}

// KeepAtLeast raises each retention setting of s to the value in other, if that value is higher.
func (s *BackupSchedule) KeepAtLeast(other *BackupSchedule) {
	s.KeepAll, s.KeepForever = max(s.KeepAll, other.KeepAll), s.KeepForever || other.KeepForever
	s.KeepDaily, s.KeepWeekly = max(s.KeepDaily, other.KeepDaily), max(s.KeepWeekly, other.KeepWeekly)
	s.KeepMonthly = max(s.KeepMonthly, other.KeepMonthly)
}
