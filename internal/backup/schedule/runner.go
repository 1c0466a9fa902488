package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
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

// Host is a [Member] with access to the stored schedule and to the other members.
type Host interface {
	Member
	MemberID() kv.MemberID
	ClusterLevel() uint32
	// AppliedSchedule returns the schedule in the local state, and a channel that is closed when it may have changed.
	AppliedSchedule() (kv.StoredBackupSchedule, <-chan struct{})
	// Reports requests the reports of all members.
	Reports(ctx context.Context) (kv.Overview, error)
}

// Runner creates the backups of the stored schedule. Without one, it uses the settings of the member.
// Its exported fields must not change after the first call of a method.
type Runner struct {
	Host Host
	// Own contains the valid settings of the member.
	Own kv.BackupSchedule
	// Open returns the store of a destination, with the S3 settings of the member. It does not contact the store.
	Open   func(location string) (destination.Store, error)
	Logger *slog.Logger
	// UploadInterval is the value of [Config.UploadInterval].
	UploadInterval time.Duration

	marks markList // kept when the schedule changes
	test  atomic.Pointer[kv.BackupTest]
}

// errReplaced is the cause with which the work for one version of the schedule ends.
var errReplaced = errors.New("the backup schedule has changed")

// prepareTimeout limits the test of a destination before a schedule is stored.
const prepareTimeout = 20 * time.Second

// Report returns the settings of the member, and its last test of a destination or nil.
func (r *Runner) Report() (kv.BackupSchedule, *kv.BackupTest) { return r.Own, r.test.Load() }

// Run follows the changes of the schedule until ctx ends.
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
		cancel(cmp.Or(context.Cause(ctx), errReplaced)) // ctx ends before its children do
		group.Wait()
	}
}

// serverMarker is the marker of a bucket that is not at AWS. A bucket of that name at AWS can belong to anybody. No marker
// file has a dot in its name.
const serverMarker = "other.server"

func takeServerMarker(s *kv.StoredBackupSchedule) (found bool) {
	s.Marker, found = strings.CutPrefix(s.Marker, serverMarker)
	return found
}

func takeEncryptedMarker(s *kv.StoredBackupSchedule) (found bool) {
	s.Marker, found = strings.CutSuffix(s.Marker, machine.EncryptedMarker)
	return found
}

func sameVersion(a, b *kv.StoredBackupSchedule) bool {
	return a.Version == b.Version && a.Paused == b.Paused
}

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
		stats.Failure = "the schedule is paused after a restore or a recovery"
		r.Host.SetStats(stats)
		r.Logger.Warn("scheduled backups are paused after a restore or a recovery, until an operator confirms the schedule",
			"destination", s.Destination)
		return
	}
	otherServer, wasEncrypted := takeServerMarker(&stored), takeEncryptedMarker(&stored)
	m := &monitor{Runner: r, stored: stored}
	cfg, err := r.config(&s, otherServer)
	for ; err != nil; cfg, err = r.config(&s, otherServer) {
		stats.Failure = err.Error()
		r.Host.SetStats(stats)
		m.publish(s.Destination, nil, err)
		if !sleep(ctx, cfg.firstPause()) {
			return
		}
	}
	cfg.Store = &guardedStore{cfg.Store, r.Host, stored}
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

// statesProtection reports whether c takes neither the encryption nor the retention from the settings of the members.
func statesProtection(c *kv.BackupScheduleChange) bool {
	periods := c.KeepAll != nil && c.KeepDaily != nil && c.KeepWeekly != nil && c.KeepMonthly != nil
	return c.Recipients != nil && (periods || c.KeepForever != nil && *c.KeepForever)
}

// config sets the intervals of its result even after an error. Errors omit the recipients, which could be private keys.
func (r *Runner) config(s *kv.BackupSchedule, otherServer bool) (cfg Config, err error) {
	cfg = Config{
		Interval: s.Interval, Retention: retentionOf(s), Logger: r.Logger,
		UploadInterval: cmp.Or(r.UploadInterval, defaultUploadInterval), marks: &r.marks,
	}
	if cfg.Recipients, err = archive.ParseRecipients(s.Recipients); err != nil {
		return cfg, fmt.Errorf("invalid recipient: %w", err)
	}
	if cfg.Store, err = r.Open(s.Destination); err != nil {
		return cfg, fmt.Errorf("invalid destination: %w", err)
	}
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

// Prepare returns the schedule that results from a change, after it has tested the destination.
func (r *Runner) Prepare(ctx context.Context, old kv.StoredBackupSchedule, c kv.BackupScheduleChange) (kv.StoredBackupSchedule, error) {
	next, confirmed := old, c.Confirm || c.Destination != nil
	switch {
	case c.Destination != nil && !destination.IsURL(*c.Destination) && !filepath.IsAbs(*c.Destination):
		return old, kv.Errorf(kv.InvalidArgument, "invalid destination: must be s3://BUCKET/PREFIX, or an absolute path on the members")
	case old.Destination == "" && c.Destination == nil:
		return old, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the cluster stores no backup schedule"), "specify a destination")
	case old.Paused && !confirmed:
		return old, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the backup schedule is paused after a restore or a recovery"),
			"confirm the schedule, or specify a destination")
	case old.Destination == "" && old.Version > 0 && old.Interval == 0 && !statesProtection(&c):
		return old, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
			"an earlier schedule was removed below feature level 4, so its encryption and retention are unknown; nothing was changed"),
			"specify the recipients or no encryption, and all four periods of the retention")
	case old.Destination == "":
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
	cfg, err := r.config(&next.BackupSchedule, takeServerMarker(&next) && c.Destination == nil)
	if err != nil {
		return old, kv.Errorf(kv.InvalidArgument, "%w", err)
	}
	next.Destination, next.Recipients = cfg.Store.String(), cfg.Recipients.Texts()
	if confirmed {
		next.Marker = ""
	}
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	markers, err := r.probe(&cfg, next.Marker, "change").run(ctx)
	if err != nil {
		return old, kv.Errorf(kv.FailedPrecondition, "the test of the destination failed, and the schedule was not changed: %v", err)
	}
	if c.Recipients == nil && r.wouldEndEncryption(ctx, old, &cfg) {
		return old, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
			"earlier backups are encrypted for other recipients than this schedule has; nothing was changed"),
			"specify the recipients (--recipient) or no encryption (--no-encryption), and check the retention")
	}
	if next.Marker == "" && !destination.IsURL(next.Destination) {
		next.Marker = markers[0]
	}
	if isBucket, atAWS := destination.AtAWS(cfg.Store); isBucket && !atAWS && r.Host.ClusterLevel() >= machine.Level4 {
		next.Marker = serverMarker
	}
	return next, next.Check()
}

// wouldEndEncryption protects a restored cluster, whose state can lack the last change of the encryption.
func (r *Runner) wouldEndEncryption(ctx context.Context, old kv.StoredBackupSchedule, next *Config) bool {
	hasOtherKeys := func(store destination.Store) bool {
		ctx, cancel := context.WithTimeout(ctx, prepareTimeout/3)
		defer cancel()
		all, _ := series.ListAll(ctx, store) // a lost destination shows nothing
		if len(all) == 0 {
			return false
		}
		fulls := all[len(all)-1].Latest().Fulls
		return len(fulls) > 0 && !slices.Contains([]uint32{0, next.Recipients.Fingerprint()}, fulls[len(fulls)-1].Keys)
	}
	if len(next.Recipients) == 0 && (old.Paused || old.Destination == "") && (takeEncryptedMarker(&old) || hasOtherKeys(next.Store)) {
		return true
	} else if !old.Paused {
		return false
	}
	former, err := r.config(&old.BackupSchedule, takeServerMarker(&old))
	return err == nil && hasOtherKeys(former.Store)
}
