// Package compaction lets the leader compact old history automatically. A [Scheduler] runs on every
// member, but acts only while that member is the leader. The history has two limits:
//   - Age: older history is compacted, unless a watcher still needs it.
//   - Size: history above this limit is compacted even if a watcher still needs it.
package compaction

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/kv"
)

// Leader gives a Scheduler access to Raft and to the clock that stamps log entries. Its methods are
// safe for concurrent use.
type Leader interface {
	// Leading returns the term of this leader, and the time since it applied the first entry of the
	// term. The boolean result is false if this member is not the leader.
	Leading() (term kv.Term, since time.Duration, leads bool)
	// ClusterTime returns the current cluster time.
	ClusterTime() kv.Time
	// ProposeAsLeader proposes a command as the leader of the given term, and returns its result.
	ProposeAsLeader(ctx context.Context, term kv.Term, command []byte) (any, error)
}

// History tells a Scheduler which old revisions the store holds, and how much of them to retain.
// Its methods are safe for concurrent use.
type History interface {
	// Retention returns the maximum age and size of the history.
	Retention() (age time.Duration, bytes int64)
	// RevisionAt returns the latest revision that is known to have existed at time t, or 0 if none
	// is known.
	RevisionAt(t kv.Time) kv.Revision
	// RevisionWithin returns the revision up to which the history must be compacted to fit into the
	// given size. It returns 0 if the whole history already fits.
	RevisionWithin(bytes int64) kv.Revision
	// CompactRevision returns the oldest retained revision.
	CompactRevision() kv.Revision
}

// Config configures a Scheduler. The fields Leader, History and Encode are required.
type Config struct {
	Leader  Leader
	History History
	// Encode appends to dst the command that compacts the history at a revision.
	Encode func(dst []byte, rev kv.Revision) []byte
	// OldestWatched returns the oldest revision that a watcher still needs, or 0 if no watcher
	// needs history. The function may be nil.
	OldestWatched func() kv.Revision
	// Interval is the time between two calls of Step; 0 means 1s.
	Interval time.Duration
	// Wake makes the Scheduler check immediately whether a compaction is necessary, for example
	// when memory is low. It may be nil.
	Wake <-chan struct{}
	// Logger receives a line for each proposal that fails. It may be nil.
	Logger *slog.Logger
}

// Scheduler proposes compactions. Its methods must not be called concurrently.
type Scheduler struct{ cfg Config }

// New returns a Scheduler.
func New(cfg Config) *Scheduler {
	if cfg.Interval == 0 {
		cfg.Interval = time.Second
	}
	if cfg.OldestWatched == nil {
		cfg.OldestWatched = func() kv.Revision { return 0 }
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Scheduler{cfg: cfg}
}

// Step returns the revision at which to compact, and the term in which to propose the compaction.
// The revision is 0 if no compaction is necessary. Step does not block. It gets the current time
// only from Config.Leader.
func (s *Scheduler) Step() (term kv.Term, rev kv.Revision) {
	term, _, leads := s.cfg.Leader.Leading()
	if !leads {
		return 0, 0
	}
	age, bytes := s.cfg.History.Retention()
	rev = s.cfg.History.RevisionAt(s.cfg.Leader.ClusterTime() - kv.Time(age/time.Millisecond))
	if watched := s.cfg.OldestWatched(); watched != 0 {
		rev = min(rev, watched)
	}
	rev = max(rev, s.cfg.History.RevisionWithin(bytes))
	if rev <= s.cfg.History.CompactRevision() {
		return term, 0
	}
	return term, rev
}

// Run calls Step periodically and proposes the compactions until ctx ends. It returns the error of
// ctx.
func (s *Scheduler) Run(ctx context.Context) error {
	ticker := time.NewTicker(s.cfg.Interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		case <-s.cfg.Wake:
		}
		attempts.Record(ctx, "the compaction", s.compact(ctx))
	}
}

func (s *Scheduler) compact(ctx context.Context) error {
	term, rev := s.Step()
	if rev == 0 {
		return nil
	}
	_, err := s.cfg.Leader.ProposeAsLeader(ctx, term, s.cfg.Encode(nil, rev))
	// ErrCompacted is not a failure: a client has already compacted to a later revision.
	if err == nil || ctx.Err() != nil || errors.Is(err, kv.ErrCompacted) {
		return nil
	}
	s.cfg.Logger.Debug("compaction proposal failed", "term", term, "revision", rev, "error", err)
	return err
}
