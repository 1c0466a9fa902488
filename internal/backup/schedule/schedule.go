// Package schedule creates the scheduled backups of a cluster. The leader stores full backups,
// uploads the log entries between them, and deletes expired backups.
//
// Slow backup storage cannot delay the member. This package only reads existing snapshots and log
// files. The leader keeps a limited amount of log entries that await their upload. If one is
// deleted before its upload, the leader makes a new full backup.
package schedule

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Member is what the backup scheduler needs from a running member. All methods are safe for
// concurrent use.
type Member interface {
	// Snapshot returns a snapshot that includes at least all entries that were applied before the
	// call.
	Snapshot(ctx context.Context) (snapshot.Meta, error)
	// SendTo writes the snapshot file with the given log index to w and verifies the file. It
	// returns [snapshot.ErrNotFound] if a newer snapshot has replaced the file.
	SendTo(index uint64, w io.Writer) error
	// Leads returns the cluster ID and the current Raft term. The returned term is 0 if the member
	// is not the leader.
	Leads() (cluster, term uint64)
	// KnowsLeader reports whether the member is the leader or has recently heard from it. It does
	// not wait.
	KnowsLeader() bool
	// Indexes returns the index of the last applied entry and of the newest snapshot. It does not
	// wait.
	Indexes() (applied, newestSnapshot uint64)
	// StateHash returns the index and the hash of a state that contains all acknowledged writes. It
	// fails without a quorum, and if the data of the member differs from that of the cluster.
	StateHash(ctx context.Context) (index, hash uint64, err error)
	// Entries returns log entries; see [wal.Log.Entries].
	Entries(lo, hi uint64, maxBytes int64) ([]wal.Entry, error)
	// Term returns the term of a log entry; see [wal.Log.Term].
	Term(index uint64) (uint64, error)
	// KeepLogFrom asks the member to keep the log entries from index on, unless they are too large
	// or the disk is full. 0 ends the request.
	KeepLogFrom(index uint64)
	// LastRecovery returns the last recovery of the cluster. It is zero if there was none.
	LastRecovery() memberfile.Recovery
	// SetNewer makes the member report backups with changes that the cluster lacks, until end.
	SetNewer(b kv.NewerBackups, end time.Time)
	// BackupEnded reports a full backup to the observers of the member.
	BackupEnded(observe.Backup)
	// SetStats sets the backup statistics that the member shows in its status and its metrics.
	SetStats(kv.BackupStats)
}

// Config configures the backups of one schedule.
type Config struct {
	Store      destination.Store
	Recipients archive.Recipients
	// Interval is the time between two full backups.
	Interval time.Duration
	// Retention is nil if nothing is ever deleted.
	Retention *series.Retention
	Logger    *slog.Logger
	// UploadInterval is the time between two uploads of log entries; 0 means 10s. Tests set it. All
	// other waits are proportional to it.
	UploadInterval time.Duration

	// Set by [Runner].
	marks *markList
	peers *peers // nil if the schedule is equal on all members
}

// The comments of the following durations state their values for the default UploadInterval.

// tick returns how often the leader checks for due backup work, normally once per second. At the
// same interval, each member records its log index and state hash as a [series.Mark].
func (c *Config) tick() time.Duration { return c.UploadInterval / 10 }

// firstPause returns the delay before the first retry of a failed backup task. With the default
// UploadInterval, it is 5 seconds.
func (c *Config) firstPause() time.Duration { return c.UploadInterval / 2 }

// maxPause returns the longest delay between two retries of a failing backup task. With the default
// UploadInterval, it is 1 minute.
func (c *Config) maxPause() time.Duration { return c.UploadInterval * 6 }

// patience is the time without progress after which the destination counts as hung: 30 seconds.
func (c *Config) patience() time.Duration { return c.UploadInterval * 3 }

// idleInterval is the time between two uploads to the backup destination while the cluster has no
// new log entries: 5 minutes.
func (c *Config) idleInterval() time.Duration { return c.UploadInterval * 30 }

// maxSilence returns the time without uploads after which another copy of this cluster, sharing the
// backup destination, is assumed to have stopped. The default is 10 minutes; see
// [series.MaxSilence].
func (c *Config) maxSilence() time.Duration {
	return c.UploadInterval * (series.MaxSilence / defaultUploadInterval)
}

// snapshotAge returns how old a snapshot may be if it is reused to retry a failed full backup. With
// the default UploadInterval, the limit is 10 minutes.
func (c *Config) snapshotAge() time.Duration { return c.UploadInterval * 60 }

// inspectAfter returns the interval of two maintenance tasks: deleting expired backups, and testing
// that the backup destination is writable. By default, it is one hour.
func (c *Config) inspectAfter() time.Duration { return c.UploadInterval * 360 }

const (
	defaultUploadInterval = 10 * time.Second
	// quorumTimeout limits how long [scheduler.mark] waits for a quorum to confirm the current
	// state.
	quorumTimeout = 5 * time.Second
	// lastUploadTimeout limits how long a member that stops may take to upload its remaining log
	// entries to the backup destination.
	lastUploadTimeout = 3 * time.Second
	// stopTimeout limits how long Run waits for its goroutines after ctx has ended. The limit is
	// necessary because a call to an unresponsive file server can block forever.
	stopTimeout = lastUploadTimeout + 3*time.Second
)

// scheduler creates backups whenever the member is the leader. It is used only until the backup
// schedule changes.
type scheduler struct {
	Config
	// borrows is true if this member has no public keys of its own for encrypting backups. It then
	// copies the keys of other members at the start of each Raft term; see borrowRecipients.
	borrows bool
	keys    uint32 // the fingerprint of the recipients
	member  Member
	report  *report
}

// Run creates backups whenever member is the leader, until ctx ends. It reports all errors to the
// log and to the member, and tries again.
func Run(ctx context.Context, member Member, cfg Config) {
	cfg.UploadInterval = cmp.Or(cfg.UploadInterval, defaultUploadInterval)
	cfg.marks = cmp.Or(cfg.marks, new(markList))
	s := &scheduler{Config: cfg, keys: cfg.Recipients.Fingerprint(), member: member, report: newReport(member, &cfg)}
	s.borrows = cfg.peers != nil && len(cfg.Recipients) == 0
	var group sync.WaitGroup
	group.Go(func() { s.recordMarks(ctx) })
	group.Go(func() {
		for ok := true; ok; ok = s.wait(ctx) {
			if cluster, term := member.Leads(); term != 0 {
				s.lead(ctx, kv.ClusterID(cluster), term)
			}
		}
	})
	done := make(chan struct{})
	go func() {
		group.Wait()
		close(done)
	}()
	<-ctx.Done()
	select {
	case <-done:
	case <-time.After(stopTimeout):
		cfg.Logger.Warn("the destination of backups does not respond; stopping without it", "destination", cfg.Store.String())
	}
}

// wait sleeps for the duration that s.tick returns. It returns false if ctx has ended.
func (s *scheduler) wait(ctx context.Context) bool { return sleep(ctx, s.tick()) }

// sleep returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-wakeup.After(d):
	}
	return ctx.Err() == nil
}

// recordMarks records the current log index and state hash with their time, as a [series.Mark],
// once per tick until ctx ends.
func (s *scheduler) recordMarks(ctx context.Context) {
	var current time.Time // until this time, the last mark had all writes
	for s.wait(ctx) {
		now := time.Now()
		applied, _ := s.member.Indexes()
		// The member counts as connected if it knows a leader and was up to date within the last
		// three ticks. Only then does an unchanged applied index mean that the cluster is idle.
		connected := now.Sub(current) < 3*s.tick() && s.member.KnowsLeader()
		if connected {
			// If no entry was applied since the last restore point, extend that point to the
			// current time. This saves a linearizable read.
			extended := s.marks.extend(applied, now)
			if extended {
				current = now
				continue
			}
		}
		m, err := s.mark(ctx)
		if err == nil {
			current = m.Time
		}
	}
}

// mark records the current state as a restore point ([series.Mark]), and returns it. The state
// includes all acknowledged writes, so mark needs a quorum.
func (s *scheduler) mark(ctx context.Context) (series.Mark, error) {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	return s.marks.record(ctx, s.member)
}

// lead creates the backups of one term.
func (s *scheduler) lead(ctx context.Context, cluster kv.ClusterID, number uint64) {
	t := &term{scheduler: s, cluster: cluster, number: number, results: make(chan func(), maxResults)}
	t.publish()
	defer s.report.endTerm()
	t.keepLog()
	defer s.member.KeepLogFrom(0)
	if !t.borrowRecipients(ctx) {
		return
	}
	leading, cancel := context.WithCancel(ctx)
	t.group.Go(func() {
		for s.wait(leading) && t.leads() && !s.recipientsChanged() {
		}
		cancel()
	})
	for ok := true; ok; ok = s.wait(leading) {
		t.step(leading)
	}
	t.group.Wait()
	t.receive()
	memberStops := ctx.Err() != nil && !errors.Is(context.Cause(ctx), errReplaced)
	if !memberStops {
		return
	}
	if t.leads() && t.linked && !s.report.fails(uploading) {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastUploadTimeout)
		defer cancel()
		if err := t.uploadLog(last); err != nil {
			s.Logger.Warn("cannot upload the last log entries before the member stops", "error", err)
		}
	}
	if t.leads() && !t.complete() {
		s.Logger.Warn("the member stops without a verified backup of its current state", "destination", s.Store.String())
	}
}
