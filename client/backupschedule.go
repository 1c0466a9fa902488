package client

import (
	"context"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// BackupSchedule is the schedule of a cluster's automatic backups.
//
// Fields:
//   - Destination string: A directory or an S3 URL; empty if the cluster stores no schedule.
//   - Recipients []string: The public keys for which backups are encrypted.
//   - IntervalMillis int64: The time between two full backups.
//   - KeepAllMillis int64: The time for which every moment can be restored.
//   - KeepDaily int: The number of days whose last full backup is kept.
//   - KeepWeekly int
//   - KeepMonthly int
//   - KeepForever bool: Whether no backup is ever deleted.
//   - Paused bool: Whether the schedule waits for a confirmation after a restore or a recovery.
//   - Members []BackupMember
//   - Warnings []string: One text for each branch of backups with changes that the cluster lacks.
type BackupSchedule = wire.BackupSchedule

// BackupMember describes whether a member can use the storage location of the scheduled backups.
//
// Fields:
//   - Name string
//   - Test string: unknown: the member does not respond. One of: passed, failed, pending, unknown.
//   - Error string: The reason why the test has failed.
//   - OwnDestination string: The setting backup-to of the member.
type BackupMember = wire.BackupMember

// BackupSchedule returns the stored backup schedule. For each member, the result also reports
// whether that member can use the storage location of the backups.
func (c *Client) BackupSchedule(ctx context.Context) (BackupSchedule, error) {
	return send(ctx, c, &wire.GetBackupSchedule, wire.None{})
}

// ChangeBackupSchedule stores a backup schedule, and needs the role root. One member first tests
// the storage location of the backups, which can take 20 seconds. The other members test it too,
// but the result can show their tests as pending.
func (c *Client) ChangeBackupSchedule(ctx context.Context, change kv.BackupScheduleChange) (BackupSchedule, error) {
	return send(ctx, c, &wire.ChangeBackupSchedule, wire.FromBackupChange(&change))
}

// RemoveBackupSchedule removes the stored schedule, but no backups. It needs the role root.
func (c *Client) RemoveBackupSchedule(ctx context.Context) (BackupSchedule, error) {
	return send(ctx, c, &wire.RemoveBackupSchedule, wire.None{})
}
