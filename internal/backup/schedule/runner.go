package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Host is a [Member] with access to the cluster's stored backup schedule and to the other members.
type Host interface {
	Member
	MemberID() kv.MemberID
	// AppliedSchedule returns the schedule in the local state, and a channel that is closed when it
	// may have changed.
	AppliedSchedule() (kv.StoredBackupSchedule, <-chan struct{})
	// Reports requests the reports of all members.
	Reports(ctx context.Context) (kv.Overview, error)
}

// Runner creates backups according to the schedule that the cluster stores. If the cluster stores
// no schedule, Runner uses the member's own backup settings. Its exported fields must not change
// after the first call of a method.
type Runner struct {
	Host Host
	// Own contains this member's local backup settings, which apply if the cluster stores no
	// schedule. They must be valid.
	Own kv.BackupSchedule
	// Open returns the store of a destination, with the S3 settings of the member. It does not
	// contact the store.
	Open   func(location string) (destination.Store, error)
	Logger *slog.Logger
	// UploadInterval is the time between two uploads of log entries to the backup destination; see
	// [Config.UploadInterval].
	UploadInterval time.Duration

	marks markList // kept when the schedule changes
	test  atomic.Pointer[kv.BackupTest]
}

// errReplaced is the cause with which Run cancels the context of the running backups when the
// schedule has changed.
var errReplaced = errors.New("the backup schedule has changed")

// Report returns the member's own backup settings, and the outcome of its last test of the backup
// destination. The outcome is nil before the first test.
func (r *Runner) Report() (kv.BackupSchedule, *kv.BackupTest) { return r.Own, r.test.Load() }

// Run creates backups until ctx ends. Whenever the stored schedule changes, it restarts this work
// with the new schedule.
func (r *Runner) Run(ctx context.Context) {
	for ctx.Err() == nil {
		stored, changed := r.Host.AppliedSchedule()
		work, cancel := context.WithCancelCause(ctx)
		var group sync.WaitGroup
		group.Go(func() { r.runVersion(work, stored) })
		for now := stored; sameVersion(&now, &stored) && ctx.Err() == nil; now, changed = r.Host.AppliedSchedule() {
			select {
			case <-ctx.Done():
			case <-changed:
			}
		}
		// Stop the backup tasks. The cause is errReplaced (the schedule has changed) unless ctx has
		// ended. In that case, pass on the cause of ctx, which may not have reached the tasks yet.
		cancel(cmp.Or(context.Cause(ctx), errReplaced))
		group.Wait()
	}
}

// serverMarker is put at the start of a backup schedule's Marker field if the S3 bucket is not at
// AWS. It cannot be confused with a normal marker, which contains no dot.
const serverMarker = "other.server"

// takeServerMarker removes the prefix serverMarker from s.Marker, and reports whether the prefix
// was present. The prefix means that the backups are on an S3 server outside AWS.
func takeServerMarker(s *kv.StoredBackupSchedule) (found bool) {
	s.Marker, found = strings.CutPrefix(s.Marker, serverMarker)
	return found
}

// takeEncryptedMarker removes the suffix [machine.EncryptedMarker] from s.Marker, and reports
// whether it was present. The suffix means that the cluster was restored from an encrypted backup,
// but lacks the public keys to encrypt new backups.
func takeEncryptedMarker(s *kv.StoredBackupSchedule) (found bool) {
	s.Marker, found = strings.CutSuffix(s.Marker, machine.EncryptedMarker)
	return found
}

func sameVersion(a, b *kv.StoredBackupSchedule) bool {
	return a.Version == b.Version && a.Paused == b.Paused
}

// runVersion creates backups according to one version of the backup schedule, and tests the backup
// destination, until ctx ends.
func (r *Runner) runVersion(ctx context.Context, stored kv.StoredBackupSchedule) {
	s := stored.BackupSchedule
	if s.Destination == "" {
		s = strongest(r.Own, s)
	}
	stats := kv.BackupStats{Destination: s.Destination, Interval: s.Interval}
	switch {
	case s.Destination == "":
		r.Host.SetStats(kv.BackupStats{})
		return
	case stored.Paused:
		stats.Failure = "the schedule is paused after a restore, a recovery or a copy"
		r.Host.SetStats(stats)
		r.Logger.Warn("scheduled backups are paused after a restore, a recovery or a copy, until an operator confirms the schedule",
			"destination", s.Destination)
		return
	}
	otherServer := takeServerMarker(&stored)
	wasEncrypted := takeEncryptedMarker(&stored)
	m := &monitor{Runner: r, stored: stored}
	cfg, err := r.config(&s, otherServer)
	for err != nil {
		stats.Failure = err.Error()
		r.Host.SetStats(stats)
		m.publish(s.Destination, nil, err)
		if !sleep(ctx, cfg.firstPause()) {
			return
		}
		cfg, err = r.config(&s, otherServer)
	}
	cfg.Store = &guardedStore{Store: cfg.Store, host: r.Host, stored: stored}
	if stored.Destination == "" {
		cfg.peers = &peers{host: r.Host, started: time.Now(), patience: cfg.UploadInterval, removed: stored.BackupSchedule}
		cfg.peers.wasEncrypted = wasEncrypted
	}
	var group sync.WaitGroup
	group.Go(func() { m.run(ctx, cfg) })
	if cfg.peers != nil {
		group.Go(func() { cfg.peers.follow(ctx, cfg.maxPause()) })
	}
	Run(ctx, r.Host, cfg)
	group.Wait()
}

// config converts a backup schedule to a Config. It sets cfg.Interval and cfg.UploadInterval even
// if it returns an error.
func (r *Runner) config(s *kv.BackupSchedule, otherServer bool) (cfg Config, err error) {
	cfg = Config{
		Interval: s.Interval, Retention: retentionOf(s), Logger: r.Logger,
		UploadInterval: cmp.Or(r.UploadInterval, defaultUploadInterval), marks: &r.marks,
	}
	cfg.Recipients, err = archive.ParseRecipients(s.Recipients)
	if err != nil {
		// Never quote the invalid public key (the recipient) in the error. The user may have
		// entered a private key by mistake.
		return cfg, fmt.Errorf("invalid recipient: %w", err)
	}
	store, err := r.Open(s.Destination)
	if err != nil {
		return cfg, fmt.Errorf("invalid destination: %w", err)
	}
	cfg.Store = destination.WithDeadlines(store, cfg.patience())
	// Fail if the bucket is on another S3 server, but this member's settings point to AWS. At AWS,
	// a stranger may own a bucket with the same name, and would receive the backups.
	if _, atAWS := destination.AtAWS(cfg.Store); atAWS && otherServer {
		return cfg, errors.New("the bucket is not at AWS, but this member has no S3 endpoint: copy the S3 settings of the other members")
	}
	return cfg, nil
}

func retentionOf(s *kv.BackupSchedule) *series.Retention {
	if s.KeepForever {
		return nil
	}
	return &series.Retention{All: s.KeepAll, Daily: s.KeepDaily, Weekly: s.KeepWeekly, Monthly: s.KeepMonthly}
}
