// Package expiry lets the leader expire leases and keys whose TTL has ended. A [Scheduler] runs on
// every member and acts only on the leader: it proposes a command for the leases and keys that are
// due. The state machine decides what expires. A lease that is renewed before the command is
// applied remains, and a command of an old leader has no effect.
//
// While there are deadlines, the scheduler also proposes commands that only record the
// cluster time. Without them, the log would contain no recent time when no other
// commands are written. Other members would not know the remaining TTLs, and a new
// leader would continue from an old cluster time.
package expiry

import (
	"context"
	"log/slog"
	"time"

	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/internal/sys/bounds"
	"github.com/concord-kv/concord/kv"
)

// Leader gives a Scheduler access to the replica. Its methods are safe for concurrent use.
type Leader interface {
	// Leading returns the term in which this member is the leader, and the time since it applied
	// the first entry of that term. The boolean result is false if this member is not the leader,
	// or has not applied that entry yet.
	Leading() (term kv.Term, since time.Duration, leads bool)
	// ClusterTime returns the current cluster time. The next log entry gets this time or a later
	// one.
	ClusterTime() kv.Time
	// ProposeAsLeader proposes a command as the leader of the given term. It returns
	// when this member has applied the command. It never forwards the command.
	ProposeAsLeader(ctx context.Context, term kv.Term, command []byte) (any, error)
}

// Deadlines gives a Scheduler access to the expiry times of the leases and keys in the state
// machine. All methods are safe for concurrent use.
type Deadlines interface {
	// NextDeadline returns a time before which no lease or key expires.
	NextDeadline() kv.Time
	// Expiry returns a command that deletes expired leases and keys, or nil if there are none. The
	// command is valid only in the given term.
	//
	// With max = 100, it covers up to 100 leases and 100 keys. The boolean is true if more may be
	// left.
	Expiry(term kv.Term, now kv.Time, max int) (command []byte, more bool)
	// TimeCommand returns a command that only writes a timestamp to the log. The command is valid
	// only in the given term.
	//
	// It returns nil if nothing can expire, or if a timestamp has already been written since the
	// given time.
	TimeCommand(term kv.Term, since kv.Time) []byte
}

// Config configures a Scheduler. Leader and Deadlines are required.
type Config struct {
	Leader    Leader
	Deadlines Deadlines
	// InitialDelay is how long a new leader waits before it expires leases and keys, so that
	// clients can renew their leases. It equals the election timeout; 0 means 1s.
	InitialDelay time.Duration
	// Interval is the maximum time between two checks for expired leases and keys
	// ([Scheduler.Step]). While there is a leader, they therefore expire at most this much too
	// late. 0 means 100ms.
	Interval time.Duration
	// TimeInterval is the maximum time between two log entries that carry a timestamp of the
	// cluster's replicated clock; 0 means 1s.
	TimeInterval time.Duration
	// Activity returns a channel that is closed when the next log entry is applied. An idle
	// Scheduler waits on this channel instead of polling every Interval, because only a log entry
	// can make a lease or key expire earlier. Activity may be nil.
	Activity func() <-chan struct{}
	// Logger receives a line for each failed proposal to expire leases and keys. It may be nil.
	Logger *slog.Logger
}

// MaxBatch limits the size of one expiry command: it covers at most this many leases, and at most
// this many keys.
const MaxBatch = 1000

// minPause is the minimum time between two commands that expire leases and keys. A backlog that
// needs several commands is deleted without pauses.
const minPause = 5 * time.Millisecond

// Scheduler proposes commands that expire leases and keys. Its methods must not be
// called concurrently.
type Scheduler struct{ cfg Config }

// New returns a Scheduler.
func New(cfg Config) *Scheduler {
	if cfg.InitialDelay == 0 {
		cfg.InitialDelay = time.Second
	}
	if cfg.Interval == 0 {
		cfg.Interval = 100 * time.Millisecond
	}
	if cfg.TimeInterval == 0 {
		cfg.TimeInterval = time.Second
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Scheduler{cfg: cfg}
}

// Proposal is a command and the term in which to propose it. Command is nil if no proposal is
// necessary.
type Proposal struct {
	Term    kv.Term
	Command []byte
}

// Step returns the next command to propose, for example to expire leases. After the command is
// applied, the caller waits for the returned duration and calls Step again. Step does not block,
// and reads the time only through Config.Leader.
func (s *Scheduler) Step() (p Proposal, wait time.Duration) {
	idle := s.cfg.Interval
	if s.cfg.Activity != nil {
		idle = max(idle, s.cfg.TimeInterval)
	}
	term, since, leads := s.cfg.Leader.Leading()
	switch {
	case !leads:
		return p, idle
	case since < s.cfg.InitialDelay:
		return p, min(s.cfg.Interval, s.cfg.InitialDelay-since)
	}
	now := s.cfg.Leader.ClusterTime()
	if left := s.cfg.Deadlines.NextDeadline() - now; left > 0 {
		p = Proposal{Term: term, Command: s.cfg.Deadlines.TimeCommand(term, now-kv.Time(s.cfg.TimeInterval/time.Millisecond))}
		// Compare in milliseconds: the time until the deadline can overflow a time.Duration.
		if left >= kv.Time(idle/time.Millisecond) {
			return p, idle
		}
		return p, time.Duration(left) * time.Millisecond
	}
	command, more := s.cfg.Deadlines.Expiry(term, now, bounds.ExpiryBatch.Or(MaxBatch))
	wait = minPause
	if more {
		wait = 0
	}
	return Proposal{Term: term, Command: command}, wait
}

// Run calls Step and proposes its commands until ctx ends. It returns the error of ctx.
// After a failed proposal, it continues with a new step.
func (s *Scheduler) Run(ctx context.Context) error {
	for {
		var activity <-chan struct{}
		if s.cfg.Activity != nil {
			activity = s.cfg.Activity() // before Step, so that no entry is missed
		}
		p, wait := s.Step()
		var err error
		if p.Command != nil {
			_, err = s.cfg.Leader.ProposeAsLeader(ctx, p.Term, p.Command)
		}
		attempts.Record(ctx, "the expiry of leases and keys", err)
		if err != nil && ctx.Err() == nil {
			s.cfg.Logger.Debug("expiry proposal failed", "term", p.Term, "error", err)
			wait = s.cfg.Interval
		}
		if err := s.sleep(ctx, wait, activity); err != nil {
			return err
		}
	}
}

// sleep waits for the given duration, until the next expiry check. A newly applied log entry cuts a
// long wait short.
func (s *Scheduler) sleep(ctx context.Context, wait time.Duration, activity <-chan struct{}) error {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	if wait > s.cfg.Interval {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
			return nil
		case <-activity:
			// A log entry was applied, and may make a lease or key expire earlier. So check for
			// expiries again soon.
			timer.Reset(s.cfg.Interval)
		}
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}
