package adminapi

import (
	"cmp"
	"context"

	"github.com/concord-kv/concord/internal/api/wire"
)

func (a *api) backupSchedule(ctx context.Context, _ *wire.None) (out wire.BackupSchedule, err error) {
	scheduler, err := supported(a.caps.BackupScheduler)
	if err != nil {
		return out, err
	}
	admin, err := supported(a.caps.ClusterAdmin)
	if err != nil {
		return out, err
	}
	s, err := scheduler.BackupSchedule(ctx)
	if err != nil {
		return out, err
	}
	o, err := admin.Overview(ctx)
	return wire.FromBackupSchedule(&s, &o), err
}

func (a *api) changeBackupSchedule(ctx context.Context, c *wire.BackupScheduleChange) (out wire.BackupSchedule, err error) {
	scheduler, err := supported(a.caps.BackupScheduler)
	if err = cmp.Or(err, wire.CheckMillis("interval_ms", c.IntervalMillis), wire.CheckMillis("keep_all_ms", c.KeepAllMillis)); err != nil {
		return out, err
	}
	if err := scheduler.ChangeBackupSchedule(ctx, wire.ToBackupChange(c)); err != nil {
		return out, err
	}
	return a.backupSchedule(ctx, nil)
}

func (a *api) removeBackupSchedule(ctx context.Context, _ *wire.None) (out wire.BackupSchedule, err error) {
	scheduler, err := supported(a.caps.BackupScheduler)
	if err != nil {
		return out, err
	}
	if err := scheduler.RemoveBackupSchedule(ctx); err != nil {
		return out, err
	}
	return a.backupSchedule(ctx, nil)
}
