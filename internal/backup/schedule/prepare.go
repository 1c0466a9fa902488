package schedule

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/kv"
)

// prepareTimeout is the time limit for testing a backup destination. The test runs before a backup
// schedule is stored.
const prepareTimeout = 20 * time.Second

// Prepare applies the change c to the backup schedule old, tests the backup destination, and
// returns the new schedule.
func (r *Runner) Prepare(ctx context.Context, old kv.StoredBackupSchedule, c kv.BackupScheduleChange) (kv.StoredBackupSchedule, error) {
	next := old
	confirmed := c.Confirm || c.Destination != nil
	// Check whether the backup schedule was removed while the cluster was below feature level 4.
	// Such a removal left no trace of the interval, encryption and retention settings.
	removedWithoutTrace := old.Destination == "" && old.Version > 0 && old.Interval == 0
	switch {
	case c.Destination != nil && !destination.IsURL(*c.Destination) && !filepath.IsAbs(*c.Destination):
		return old, kv.Errorf(kv.InvalidArgument, "invalid destination: must be s3://BUCKET/PREFIX, or an absolute path on the members")
	case old.Destination == "" && c.Destination == nil:
		return old, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the cluster stores no backup schedule"), "specify a destination")
	case old.Paused && !confirmed:
		return old, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the backup schedule is paused after a restore, a recovery or a copy"),
			"confirm the schedule, or specify a destination")
	case removedWithoutTrace && !statesProtection(&c):
		return old, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
			"an earlier schedule was removed below feature level 4, so its encryption and retention are unknown; nothing was changed"),
			"specify the recipients or no encryption, and all four periods of the retention")
	case old.Destination == "":
		// The cluster has no stored backup schedule, so each member has used its local backup
		// settings. Base the new schedule on these settings, so that encryption and retention do
		// not become weaker.
		p := &peers{host: r.Host}
		p.refresh(ctx)
		next.BackupSchedule = p.inherited(r.Own)
		if removed := old.BackupSchedule; removed.Interval != 0 {
			removed.Destination = *c.Destination
			next.BackupSchedule = p.inherited(removed)
		}
		if unknown := p.unknown(); len(unknown) > 0 && !statesProtection(&c) {
			return old, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
				"the backup settings of %s are unknown, and can require encryption or a longer retention; nothing was changed",
				strings.Join(unknown, ", ")),
				"start all members, or specify the recipients and all four periods of the retention")
		}
	}
	c.Apply(&next.BackupSchedule)
	if err := next.Check(); err != nil {
		return old, err
	}
	wasOtherServer := takeServerMarker(&next)
	cfg, err := r.config(&next.BackupSchedule, wasOtherServer && c.Destination == nil)
	if err != nil {
		return old, kv.Errorf(kv.InvalidArgument, "%w", err)
	}
	next.Destination = cfg.Store.String()
	next.Recipients = cfg.Recipients.Texts()
	if confirmed {
		next.Marker = ""
	}
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	markers, err := r.probe(&cfg, next.Marker, "change").run(ctx)
	if err != nil {
		return old, kv.Errorf(kv.FailedPrecondition, "the test of the destination failed, and the schedule was not changed: %v", err)
	}
	if c.Recipients == nil {
		if err := r.checkEncryption(ctx, old, &cfg); err != nil {
			return old, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "%v; nothing was changed", err),
				"specify the recipients (--recipient) or no encryption (--no-encryption), and check the retention")
		}
	}
	if old.Paused {
		r.compareWithBackups(ctx, cfg.Store)
	}
	if next.Marker == "" && !destination.IsURL(next.Destination) {
		next.Marker = markers[0]
	}
	if isBucket, atAWS := destination.AtAWS(cfg.Store); isBucket && !atAWS {
		next.Marker = serverMarker
	}
	return next, next.Check()
}

// statesProtection reports whether c explicitly states all settings that protect backups: their
// encryption and their retention.
func statesProtection(c *kv.BackupScheduleChange) bool {
	statesCalendar := c.KeepDaily != nil && c.KeepWeekly != nil && c.KeepMonthly != nil
	statesAllPeriods := c.KeepAll != nil && statesCalendar
	keepsForever := c.KeepForever != nil && *c.KeepForever
	statesRetention := statesAllPeriods || keepsForever
	return c.Recipients != nil && statesRetention
}

var errOtherKeys = errors.New("earlier backups are encrypted for other recipients than this schedule has")

// checkEncryption returns an error unless new backups would be encrypted with the same keys as
// earlier ones. They can differ by accident, because a restore also brings back old backup
// settings.
func (r *Runner) checkEncryption(ctx context.Context, old kv.StoredBackupSchedule, next *Config) error {
	startsBackups := old.Paused || old.Destination == ""
	if startsBackups && len(next.Recipients) == 0 {
		if sourceWasEncrypted := takeEncryptedMarker(&old); sourceWasEncrypted {
			return errOtherKeys
		}
		if err := checkKeys(ctx, next.Store, next); err != nil {
			return err
		}
	}
	if !old.Paused {
		return nil
	}
	otherServer := takeServerMarker(&old)
	former, err := r.config(&old.BackupSchedule, otherServer)
	if err != nil { // this member lacks the settings of the former destination
		return nil
	}
	return checkKeys(ctx, former.Store, next)
}

// checkKeys returns an error unless the newest full backup in store is unencrypted, or has the
// recipients of next.
func checkKeys(ctx context.Context, store destination.Store, next *Config) error {
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout/3)
	defer cancel()
	all, err := series.ListAll(ctx, store)
	if err != nil && len(next.Recipients) == 0 { // with recipients, no backup becomes readable for all
		return fmt.Errorf("cannot tell whether earlier backups are encrypted: %w", err)
	}
	if len(all) == 0 {
		return nil
	}
	fulls := all[len(all)-1].Latest().Fulls
	if len(fulls) == 0 {
		return nil
	}
	if keys := fulls[len(fulls)-1].Keys; keys != 0 && keys != next.Recipients.Fingerprint() {
		return errOtherKeys
	}
	return nil
}
